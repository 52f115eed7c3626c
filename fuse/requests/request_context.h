/// What the handlers of the kernel's requests share: the filesystem that serves now, what the kernel has been told of
/// it, and how an answer is put together. The Front makes it; name_requests.h, attribute_requests.h and file_requests.h
/// work with it.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <set>
#include <string>

#include "base/log.h"
#include "fs/filesystem.h"
#include "fuse/cache/kernel_caches.h"
#include "fuse/kernel/channel.h"
#include "fuse/kernel/encode.h"
#include "fuse/kernel/kernel_references.h"
#include "fuse/kernel/protocol.h"
#include "fuse/requests/file_handles.h"
#include "fuse/requests/lock_requests.h"
#include "fuse/surviving_files.h"

namespace corral {

struct FrontSettings {
  /// The kernel collects small writes. Saves requests, but then it owns sizes and times, costs a SETATTR for each
  /// changed file, and a full volume shows only when the data is written back.
  bool writeback_cache = false;
  /// strictatime: the first read after each opening must come to us to be counted, however large the file.
  bool drop_pages_at_open = false;
  bool directory_atime = true;  ///< false: nodiratime
  bool acl = true;
  /// SELinux is on, so files may carry its labels. Where it is not, `ls -l` asks for the label of every file unless it
  /// hears that there are none (EOPNOTSUPP).
  bool selinux = true;
  /// Names are stable before their change is answered (mount options sync and dirsync).
  bool synchronous_names = false;
  /// The host has a default for how long requests may wait (sysctl fs.fuse.default_request_timeout), after which the
  /// kernel ends the whole mount. A process may wait longer for a lock, so the kernel is asked for as long as it can.
  bool outlasts_request_timeout = false;
  /// coherence=strict: every handle on a cluster mount bypasses the page cache.
  bool strict = false;
  bool follows_client = false;  ///< see client_follower.h
  bool files_survive = false;   ///< onloss=wait, see surviving_files.h
  /// Requests that the kernel may have under way without a process that waits (read-ahead, asynchronous O_DIRECT). Each
  /// may hold a large buffer.
  std::uint16_t background_requests = 64;
};

struct FrontCounters {
  std::array<std::uint64_t, protocol::kOpcodes> requests{};  ///< by opcode
  std::uint64_t errors = 0;                                  ///< answered with an error
  std::uint64_t bytes_read = 0;
  std::uint64_t bytes_written = 0;
  std::uint64_t answered_by_threads = 0;  ///< early_reply.h
};

struct RequestContext {
  /// Largest WRITE payload and READ answer.
  static constexpr std::uint32_t kMaxTransferBytes = 1 << 20;

  RequestContext(Executor& executor, std::shared_ptr<const KernelEnd> kernel, KernelControl& control,
                 Filesystem& filesystem, FrontSettings settings, Logger log);

  BlockNo inode_of(const Request& request) const { return numbers.to_inode(request.header().nodeid); }
  /// The file was opened in an earlier life, whose promises are void.
  bool is_lost(BlockNo inode, std::uint64_t handle) const {
    return !handles.is_of_this_incarnation(handle) && !survivors.is_open(inode, handle);
  }
  Operations& operations() const { return filesystem->operations(); }

  /// Whether this process has caused the request, through KernelControl.
  bool is_own(const Request& request) const {
    return control.origin(request.header().pid) != KernelControl::Origin::application;
  }

  fuse_entry_out encode(const Entry& entry, const Validity& validity) const;

  /// An answer of an errno value; errors of device and volume are also logged, each message once.
  void refuse(Request& request, const Error& error);
  /// Of an extended attribute: the value, or where `limit` is 0 its length.
  void reply_bytes(Request& request, std::uint32_t limit, std::span<const std::byte> bytes);
  /// The answer to a change of names or attributes, when it is as stable as the mount options want it.
  Task<void> reply_changed(Request request, Result<> changed);
  /// For mount options sync and dirsync: the change that the request made is on the disk.
  Task<Result<>> stable_names(BlockNo directory);

  Executor& executor;
  KernelControl& control;
  Filesystem* filesystem;  ///< null between two lives
  FrontSettings settings;
  Logger log;
  const NodeNumbers numbers;
  const std::uint32_t block_size;
  Channel channel;
  KernelReferences references;
  KernelCaches caches;
  LockRequests locks;
  FileHandles handles;
  SurvivingFiles survivors;
  FrontCounters counters;
  std::uint64_t agreed = 0;  ///< flags of the protocol (FUSE_INIT) that the kernel knows, too

 private:
  std::set<std::string> logged_;
};

/// The process that has sent the request, as far as the kernel tells.
Caller caller_of(const Request& request, std::uint32_t umask);

}  // namespace corral
