/// State shared by the FUSE request handlers: the current filesystem, what the kernel has cached of it, and helpers
/// that build replies. Front creates it. name_requests.h, attribute_requests.h and file_requests.h use it.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <set>
#include <string>

#include "base/log.h"
#include "fs/core/filesystem.h"
#include "fs/fuse/cache/kernel_caches.h"
#include "fs/fuse/kernel/channel.h"
#include "fs/fuse/kernel/encode.h"
#include "fs/fuse/kernel/protocol.h"
#include "fs/fuse/kernel/settings.h"
#include "fs/fuse/loss/lost_changes.h"
#include "fs/fuse/loss/lost_handles.h"
#include "fs/fuse/requests/direct_writes.h"
#include "fs/fuse/requests/file_handles.h"
#include "fs/fuse/requests/lock_requests.h"
#include "fs/fuse/requests/surviving_files.h"
#include "fs/fuse/state/activity.h"
#include "fs/fuse/state/kernel_references.h"

namespace corral {

struct FrontCounters {
  std::array<std::uint64_t, protocol::kOpcodes> requests{};  ///< by opcode
  std::uint64_t errors = 0;                                  ///< error replies
  std::uint64_t failures = 0;  ///< of those, the ones for damage, the disk or a mapped file
  std::uint64_t bytes_read = 0;
  std::uint64_t bytes_written = 0;
  std::uint64_t answered_by_threads = 0;  ///< early_reply.h
};

struct RequestContext {
  RequestContext(Executor& executor, std::shared_ptr<const KernelEnd> kernel, KernelControl& control,
                 Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings, Logger log);

  BlockNo inode_of(const Request& request) const { return numbers.to_inode(request.header().nodeid); }
  /// Whether the handle was opened in an earlier incarnation and did not survive.
  bool is_lost(BlockNo inode, std::uint64_t handle) const {
    return !handles.is_of_this_incarnation(handle) && !survivors.is_open(inode, handle);
  }
  Operations& operations() const { return filesystem->operations(); }
  UniqueInode identity_of(BlockNo inode) const { return {inode, references.formal_number(filesystem, inode)}; }
  /// Makes it the current filesystem, which gets the kernel's references.
  void use(Filesystem& next);

  /// Whether this process has caused the request, through KernelControl.
  bool is_own(const Request& request) const {
    return control.origin(request.header().pid) != KernelControl::Origin::application;
  }

  /// The reply must follow, or else the lookup must be taken back.
  fuse_entry_out encode(const Entry& entry, Validity validity);

  /// Replies with an errno value. Device and volume errors are also logged, once per distinct message.
  void refuse(Request& request, const Error& error);
  /// Replies with an xattr value, or with its length if `limit` is 0.
  void reply_bytes(Request& request, std::uint32_t limit, std::span<const std::byte> bytes);
  /// Counts the file data that the request has moved.
  void count_read(const Request& request, BlockNo inode, std::uint64_t bytes);
  void count_written(const Request& request, BlockNo inode, std::uint64_t bytes);

  Executor& executor;
  KernelControl& control;
  Filesystem* filesystem;  ///< null between incarnations
  std::uint64_t rejoins = 0;
  FrontSettings settings;
  Logger log;
  const VolumeFacts volume;
  Channel channel;
  Ledger ledger;
  LossRecord loss_record;
  LostChanges losses;
  LostHandles lost_handles;
  KernelReferences references;
  const NodeNumbers& numbers;
  KernelCaches caches;
  LockRequests locks;
  DirectWrites direct_writes;
  FileHandles handles;
  SurvivingFiles survivors;
  FrontCounters counters;
  Activity activity{executor, filesystem};
  std::uint64_t agreed = 0;   ///< the negotiated FUSE_INIT flags
  std::uint32_t minor = 0;    ///< of the kernel's protocol
  bool disconnected = false;  ///< no further request arrives

 private:
  std::set<std::string> logged_;
};

/// For a request that only reads or flushes, and waits for something that cannot be interrupted, such as a disk
/// command. While the result exists, a killed caller gets EINTR at once. The handler must then send no other reply.
[[nodiscard]] inline OnCancel fail_if_killed(Request& request) {
  return OnCancel([&request] { request.fail(EINTR); });
}

/// The process that sent the request, as far as the kernel reports it.
Caller caller_of(const Request& request, std::uint32_t umask);

}  // namespace corral
