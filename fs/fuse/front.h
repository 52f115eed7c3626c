/// The FUSE server of a mount. A request passes its parts in this order, all on the event loop's thread:
///
///     fuse_connection.h            reads it
///     dispatcher.h                 runs it, lets it wait, or refuses it
///     requests/request_handlers.h  carries it out on the filesystem
///
/// continuity.h replaces the filesystem, or the process, under the kernel's mount.
///
/// On a single-node mount the kernel caches dentries, attributes, pages, symlinks and directory listings indefinitely.
/// On a cluster mount cache/kernel_caches.h keeps the caches coherent, and there is no READDIRPLUS
/// and no writeback cache. Every open of a file reaches the server, because immutable and append-only files must be
/// refused. The kernel checks all permissions (default_permissions), including ACLs. File locks (fcntl, flock) and
/// FLUSH reach the server only on a cluster mount (lock_requests.h).
///
/// atime: the kernel does not tell of reads that it answers from its page cache. So that reading what was just written
/// counts, opening a file whose access time is due drops its pages, if one READ brings them all back.
/// docs/man/mount.corral.8 says what that means for each atime option.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "fs/fuse/continuity.h"

namespace corral {

class Front {
 public:
  /// `filesystem` is null for a process that continues another one's connection. Otherwise it must exist until it is
  /// withdrawn, or the connection has ended.
  Front(Executor& executor, std::shared_ptr<const KernelEnd> kernel, std::unique_ptr<KernelControl> control,
        Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings, Logger log);
  ~Front();
  /// A server for this host's kernel, rather than for a modelled one.
  static std::unique_ptr<Front> on_device(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device,
                                          Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings,
                                          Logger log);

  FuseConnection& connection() { return connection_; }
  Dispatcher& dispatcher() { return dispatcher_; }
  const Dispatcher& dispatcher() const { return dispatcher_; }
  Continuity& continuity() { return continuity_; }
  const Continuity& continuity() const { return continuity_; }

  /// `locks` grants file locks from now on. Call this before each incarnation serves, unless the kernel handles file
  /// locks locally.
  void set_file_locks(FileLocks& locks, LockedFilesWatcher* watcher = nullptr) {
    context_.locks.set_locks(locks, watcher);
  }
  bool is_clustered() const { return context_.volume.shared; }
  bool tracks_files() const { return context_.caches.tracks_files(); }
  void watch_locked_files(LockedFilesWatcher& watcher) { context_.locks.set_watcher(&watcher); }

  /// Call this before a file's data is changed outside the filesystem. No other node caches pages of the file while the
  /// holder exists.
  Task<Result<GlockHolder>> own_data(BlockNo inode);
  /// Makes this node's kernel write back the file's dirty pages and invalidate all of its pages.
  Task<void> drop_pages(BlockNo inode);
  /// Takes the settings that a remount can change.
  void remounted(const FrontSettings& settings) {
    context_.settings.synchronous = settings.synchronous;
    context_.settings.drop_pages_at_open = settings.drop_pages_at_open;
    context_.settings.directory_atime = settings.directory_atime;
  }
  /// The inode was changed without a request.
  void invalidate_attributes(BlockNo inode) { context_.channel.invalidate_attributes(context_.numbers.to_node(inode)); }

  const FrontCounters& counters() const { return context_.counters; }
  Activity& activity() { return context_.activity; }
  bool serves_file_locks() const { return context_.locks.served(); }
  const HeldFileLocks& held_file_locks() const { return context_.locks.held(); }
  /// The reads that have failed with EIO to end a deadlock (docs/reference/races.md). The watcher gets a sentence on
  /// each.
  std::uint64_t deadlocks() const { return context_.caches.context().deadlocks; }
  void watch_deadlocks(std::function<void(const std::string&)> watcher) {
    context_.caches.context().on_deadlock = std::move(watcher);
  }
  const ExpiredWaits& expired_waits() const { return context_.caches.context().expired; }
  /// How often a scanner or IMA has blocked an open of the server's own (KernelControl::kBlockedOpen).
  std::uint64_t blocked_opens() const { return context_.caches.context().blocked_opens; }
  void watch_blocked_opens(std::function<void(const std::string&)> watcher) {
    context_.caches.context().on_blocked_open = std::move(watcher);
  }

 private:
  std::unique_ptr<KernelControl> control_;
  RequestContext context_;
  RequestHandlers handlers_{context_};
  Dispatcher dispatcher_{context_, handlers_};
  FuseConnection connection_{context_, handlers_, dispatcher_};
  Continuity continuity_{context_, handlers_, dispatcher_, connection_};
};

}  // namespace corral
