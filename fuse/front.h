/// The FUSE front of a mounted filesystem: takes the kernel's requests, runs each as a coroutine over Operations, and
/// answers from the loop's thread.
///
/// On a single-node mount the kernel caches dentries, attributes, pages, symlinks and directory listings indefinitely.
/// On a cluster mount cache/kernel_caches.h keeps the caches coherent, and there is no READDIRPLUS
/// and no writeback cache. Every open of a file reaches the server, because immutable and append-only files must be
/// refused. The kernel checks all permissions (default_permissions), including ACLs. File locks (fcntl, flock) and
/// FLUSH reach the server only on a cluster mount (lock_requests.h).
///
/// Requests run to completion, as on a local filesystem. But a killed process does not wait for other nodes
/// (running_requests.h), and any signal interrupts a wait for a file lock.
///
/// atime: the kernel does not tell of reads that it answers from its page cache. So that reading what was just written
/// counts, opening a file whose access time is due drops its pages, if one READ brings them all back.
/// docs/man/mount.corral.8 says what that means for each atime option.
///
/// The filesystem may be replaced under the kernel's mount: when the node has been fenced or has lost its disk, and
/// comes back as another one. From withdraw() on everything is answered with EIO, what waits for an answer included;
/// from attach() on the next life serves. Inodes keep their numbers, with the kernel's references to them: those that
/// no longer exist return ESTALE. A file opened in an earlier incarnation returns EIO until it is closed, unless it
/// survives (surviving_files.h). loss/ has what else a lost incarnation leaves behind.
///
/// Where other nodes share the volume, an answer is given only while the node is certain of its locks. It waits
/// otherwise, and becomes EIO if they prove to be lost. corral.statistics is answered in any case.
///
/// Another process can continue the connection, after an upgrade or a crash (saved_front.h).
///
/// Life: start() after the mount(2) that names the same descriptor; ready() returns when the kernel may be used;
/// ended() when it has let go. Then the owner unmounts the volume, which may go, and calls finish(), which lets
/// umount(2) return.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/event_loop.h"
#include "base/log.h"
#include "base/result.h"
#include "base/sync.h"
#include "base/task.h"
#include "fs/filesystem.h"
#include "fuse/kernel/channel.h"
#include "fuse/kernel/protocol.h"
#include "fuse/requests/attribute_requests.h"
#include "fuse/requests/file_requests.h"
#include "fuse/requests/name_requests.h"
#include "fuse/requests/request_context.h"
#include "fuse/running_requests.h"
#include "fuse/waiting_requests.h"

namespace corral {

struct SavedConnection;

class Front {
 public:
  /// Extended attribute of the root that holds statistics().
  static constexpr const char* kStatisticsName = "corral.statistics";
  /// Largest WRITE payload and READ answer.
  static constexpr std::uint32_t kMaxTransferBytes = RequestContext::kMaxTransferBytes;

  /// `device` is /dev/fuse as passed to mount(2). The arguments must outlive the server, except that the filesystem is
  /// needed only until withdraw() returns.
  Front(EventLoop& loop, FileDescriptor device, Filesystem& filesystem, FrontSettings settings, Logger log);
  /// `filesystem` is null for a process that continues another one's connection.
  Front(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device, Filesystem* filesystem,
        const VolumeFacts& volume, FrontSettings settings, Logger log);
  /// For a modelled kernel.
  Front(Executor& executor, std::shared_ptr<const KernelEnd> kernel, std::unique_ptr<KernelControl> control,
        Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings, Logger log);
  ~Front();

  /// `locks` grants file locks from now on. Call this before start() and again before each attach(). It is not called
  /// if the kernel handles file locks locally.
  void set_file_locks(FileLocks& locks, LockedFilesWatcher* watcher = nullptr) {
    context_.locks.set_locks(locks, watcher);
  }
  /// Begins to take requests.
  Result<> start();
  /// Returns when the kernel has agreed on the protocol, or with the reason why it cannot be.
  Task<Result<>> ready();
  /// After ready(), for a real kernel: see LinuxControl::reach_mount(). Until this succeeds, a cluster mount opens
  /// every file as with coherence=strict.
  Task<Result<>> reach_mount(std::string block_device);
  /// Returns when the kernel has let go of the mount and all its requests have been answered.
  Task<void> ended();
  /// The filesystem has withdrawn and is a member of the cluster no more, or must be treated so. Returns when the
  /// kernel remembers nothing of it and no request uses it.
  Task<void> withdraw();
  /// After withdraw(): the files on which processes believe that they still hold locks of the lost incarnation.
  std::vector<BlockNo> files_locked_in_lost_life() const { return context_.survivors.with_lost_locks(); }
  /// Called when no such file remains.
  std::function<void()> on_lost_locks_gone;
  /// Attaches the next incarnation of the same volume. After an error that incarnation does not serve and must end, and
  /// files_locked_in_lost_life() may return more files. `mounted` are the paths in the volume that are mount points or
  /// sources of bind mounts.
  Task<Result<>> attach(Filesystem& filesystem, std::vector<std::string> mounted = {});
  LostChanges& losses() { return context_.losses; }
  const LostChanges& losses() const { return context_.losses; }
  /// While the node may soon be fenced, changes are made durable without delay.
  void set_endangered(bool endangered);
  WaitingRequests& waiting_requests() { return waiting_; }
  /// There will be no next incarnation, so requests stop waiting for it.
  void give_up() { context_.survivors.give_up_all(); }
  /// The node is not certain of its locks any more: the kernel is made to ask for everything anew.
  void drop_kernel_caches();
  /// Call this before a file's data is changed outside the filesystem. No other node caches pages of the file while the
  /// holder exists.
  Task<Result<GlockHolder>> own_data(BlockNo inode);
  /// Makes this node's kernel write back the file's dirty pages and invalidate all of its pages.
  Task<void> drop_pages(BlockNo inode);
  /// The inode was changed without a request.
  void invalidate_attributes(BlockNo inode) { context_.channel.invalidate_attributes(context_.numbers.to_node(inode)); }
  /// Stops taking requests although the mount still exists, because files remain open.
  void disconnect();
  /// After ended(): lets go of the kernel; umount(2) returns now.
  void finish();

  // Leaving the connection to another process.

  Ledger& ledger() { return context_.ledger; }
  /// Call this before start(). The table is new, or the last process's.
  void use_loss_record(SharedTable table);
  int loss_record() const { return context_.loss_record.descriptor(); }
  /// Whether a program that does not know that record would confuse files that the kernel has.
  bool needs_loss_record() const { return !context_.numbers.aliases.empty() || context_.lost_handles.any_kept(); }
  SavedConnection connection() const;
  /// While paused, no request is read, and those that wait for a file lock are set aside.
  void set_paused(bool paused);
  /// While paused: what keeps the state from being saved, or nothing.
  std::string obstacle_to_handover();
  SavedFront save();

  // Continuing it. These two come first, before start().

  /// `block_device` is as for reach_mount().
  Result<> continue_connection(const SavedConnection& connection, std::string block_device);
  void restore(const SavedFront& saved);
  void watch_locked_files(LockedFilesWatcher& watcher) { context_.locks.set_watcher(&watcher); }
  /// After an upgrade: `filesystem` is the same incarnation's. Call this before it can free an inode, and resume() in
  /// place of start() when it holds the inherited glocks.
  void inherit(Filesystem& filesystem, const SavedFront& saved);
  Result<> resume();
  /// withdraw() for an incarnation that has ended without serving in this process. Call start() first.
  Task<void> withdraw_inherited();
  /// The same, but requests wait for attach(), and files that are only read stay usable.
  Task<void> withdraw_after_crash();

  const FrontCounters& counters() const { return context_.counters; }
  /// The reads that have failed with EIO to end a deadlock (docs/guide/consistency.md). The watcher gets a sentence on
  /// each.
  std::uint64_t deadlocks() const { return context_.caches.context().deadlocks; }
  void watch_deadlocks(std::function<void(const std::string&)> watcher) {
    context_.caches.context().on_deadlock = std::move(watcher);
  }
  const std::array<LatencyHistogram, protocol::kOpcodes>& latencies() const { return latencies_.of; }
  /// Requests that have not been answered.
  std::size_t running() const { return requests_.running(); }
  const RunningRequests& running_requests() const { return running_; }
  /// Counters and settings as a JSON object; also the extended attribute `corral.statistics` of the root, answered
  /// without any lock.
  std::string statistics() const;

 private:
  struct Handler {
    Task<void> (*run)(Front& front, Request request) = nullptr;
    std::size_t fixed_bytes = 0;  ///< of the structure that the arguments begin with
    unsigned names = 0;           ///< zero-terminated strings behind it
    bool fits(const Message& message) const;
  };
  static std::array<Handler, protocol::kOpcodes> make_handlers();

  void take_agreement(std::uint32_t minor, std::uint64_t flags);
  void serve_suspended();
  bool is_lost(const Request& request, std::uint64_t handle) const;
  EventLoop::Drained drain();
  bool receive_queued();
  void dispatch(Message message);
  void serve(Request request);
  Task<void> run_or_wait(const Handler& handler, Message request);
  Task<void> run(const Handler& handler, Request request);
  Task<void> execute(const Handler& handler, Request request);
  Task<void> verify_and_execute(const Handler& handler, Request request);
  bool is_unverified(std::uint64_t node) const;
  int note_failure(const fuse_in_header& request, std::span<const std::byte> arguments, int error);
  Task<void> sync_while_endangered();
  bool let_process_go(std::uint64_t unique);
  void take_back(const Channel::Unwanted& answer);
  void settle_held(int error);
  void end();
  void refuse_to_serve(Request request);
  void answer_statistics(Request request);
  Channel::Verdict judge_answer() const;
  Task<void> settle_held_answers();
  Task<void> drop_caches_once();

  Task<void> initialize(Request request);
  Task<void> destroy(Request request);
  Task<void> interrupt(Request request);

  std::unique_ptr<KernelControl> control_;
  RequestContext context_;
  RunningRequests running_;
  WaitingRequests waiting_;
  SyncRequests syncs_;
  FileRequests files_;
  NameRequests names_;
  AttributeRequests attributes_;
  std::array<Handler, protocol::kOpcodes> handlers_ = make_handlers();
  const VolumeFacts volume_;
  std::uint32_t minor_ = 0;  ///< of the kernel's protocol
  bool paused_ = false;
  bool released_for_pause_ = false;
  std::deque<Message> received_;    ///< empty outside receive_queued()
  std::vector<Message> suspended_;  ///< the requests for file locks that a pause has set aside
  bool serving_;                    ///< false from withdraw() to attach()
  std::uint64_t life_ = 0;
  RequestLatencies latencies_;

  std::optional<Result<>> agreed_;
  Signal agreed_changed_;
  bool settling_ = false;         ///< settle_held_answers() is at work
  Signal held_settled_;           ///< held replies have been sent
  bool dropping_caches_ = false;  ///< drop_caches_once() is at work
  bool endangered_ = false;
  bool ended_ = false;
  Signal ended_changed_;
  std::optional<Request> destroy_;
  std::unique_ptr<EventLoop::Watch> watch_;
  /// Last: its frames use all of the above when they are destroyed.
  Scope requests_;
};

}  // namespace corral
