/// The one owner of what outlives an incarnation: the kernel's references, its open handles and file locks, and the
/// record of lost changes. Request handlers keep these up to date, but only this class passes them on:
///
///     fence                                    withdraw()  attach()
///     crash           the ledger   restore()   withdraw()  attach()
///     upgrade         save()       restore()   inherit()   resume()
///     broken upgrade  save()       restore()   withdraw()  attach()    with or without inherit()
///
/// From withdraw() to attach() requests get EIO. Inodes keep their numbers, and those that no longer exist give ESTALE.
/// A file that was opened before gives EIO until it is closed, unless it survives (requests/surviving_files.h).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "fs/fuse/fuse_connection.h"

namespace corral {

class Continuity {
 public:
  enum class Cause : std::uint8_t {
    loss,   ///< the node was fenced, has lost its disk, or could not resume after an upgrade
    crash,  ///< requests wait for attach()
  };

  Continuity(RequestContext& context, RequestHandlers& handlers, Dispatcher& dispatcher, FuseConnection& connection)
      : context_(context), handlers_(handlers), dispatcher_(dispatcher), connection_(connection) {}

  /// Call this before the connection starts. The tables are new, or the last process's. Only a mount that restarts
  /// after a crash has a ledger.
  void use_records(std::optional<SharedTable> ledger, SharedTable losses);
  const Ledger& ledger() const { return context_.ledger; }
  int loss_record() const { return context_.loss_record.descriptor(); }
  const LostHandles& lost_handles() const { return context_.lost_handles; }
  LostChanges& losses() const { return context_.losses; }

  /// While the node may soon be fenced, changes are made durable without delay.
  void set_endangered(bool endangered);
  /// The node is no longer certain of its locks, so the kernel must ask for everything again.
  void drop_kernel_caches();

  /// The incarnation has ended. Returns when the kernel caches nothing of it and no request uses it. The connection
  /// must have started.
  Task<void> withdraw(Cause cause);
  /// After withdraw(): the files on which processes believe that they still hold locks.
  std::vector<BlockNo> files_with_lost_locks() const { return context_.survivors.with_lost_locks(); }
  std::vector<FileLock> locks_on(BlockNo inode) const { return context_.locks.held().on(inode); }
  /// After withdraw(): the files that were open for writing, and do not survive.
  std::vector<BlockNo> files_with_dead_writers() const;
  /// While serving: what those two would return if the incarnation were lost now.
  std::vector<BlockNo> files_with_endangered_locks() const;
  std::vector<BlockNo> files_with_endangered_writers() const;
  /// Attaches the next incarnation of the same volume. After an error that incarnation does not serve and must end, and
  /// files_with_lost_locks() may return more files. `mounted` are the paths in the volume that are mount points or
  /// sources of bind mounts.
  Task<Result<>> attach(Filesystem& filesystem, std::vector<std::string> mounted = {});
  /// There will be no next incarnation, so requests stop waiting for it.
  void give_up() { context_.survivors.give_up_all(); }

  /// For a successor that knows no dentry leases without a timeout: ends all, and grants none until resume_leases().
  Task<Result<>> end_leases() { return context_.caches.leases().suspend(); }
  void resume_leases() { context_.caches.leases().resume(); }
  /// The connection must be paused, and have no obstacle to a handover.
  SavedFront save();
  /// Call this before the connection starts.
  void restore(const SavedFront& saved);
  /// `filesystem` is the saved incarnation's. Call this before it can free an inode.
  void inherit(Filesystem& filesystem, const SavedFront& saved);
  /// Starts the connection, once that filesystem holds the inherited glocks.
  Result<> resume();

 private:
  Task<void> end_own_incarnation();
  Task<void> end_inherited_incarnation();
  void fail_readers_if_rolled_back(BlockNo inode);
  std::vector<BlockNo> without_survivors(std::vector<BlockNo> files) const;
  Task<void> sync_while_endangered();
  Task<void> drop_caches_once();

  RequestContext& context_;
  RequestHandlers& handlers_;
  Dispatcher& dispatcher_;
  FuseConnection& connection_;
  bool endangered_ = false;
  bool dropping_caches_ = false;  ///< drop_caches_once() is running
};

}  // namespace corral
