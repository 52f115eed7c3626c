/// The kernel's FUSE protocol (linux/fuse.h), with what headers older than the running kernel lack.
///
/// Corral speaks it directly. libfuse answers DESTROY before the volume is written back, and its versions of Debian 12
/// and 13 lack what a disk filesystem needs: KILLPRIV_V2 (else each write(2) costs a GETXATTR of its own), TMPFILE,
/// SYNCFS, and SETXATTR's flag to clear setgid. It makes the mounts of ordinary users (fs/mount/host/user_mount.h), and
/// no more.
#pragma once

#include <cerrno>
#include <cstdint>

#include <linux/fuse.h>

namespace corral::protocol {

/// The protocol that the front was written for; the kernel lowers its own to it.
constexpr std::uint32_t kMajor = 7;
constexpr std::uint32_t kMinor = 38;
/// Enterprise Linux 9 has the headers of 7.36. What is used of later versions stands below.
static_assert(FUSE_KERNEL_VERSION == kMajor && FUSE_KERNEL_MINOR_VERSION >= 36);

/// FUSE_DIRECT_IO_ALLOW_MMAP (7.39): files opened with FOPEN_DIRECT_IO can be mapped shared.
constexpr std::uint64_t kDirectIoAllowMmap = std::uint64_t{1} << 36;
/// FUSE_ALLOW_IDMAP (7.41): mounts may map users and groups, and most requests come without these.
constexpr std::uint64_t kAllowIdmap = std::uint64_t{1} << 40;
constexpr std::uint32_t kUnknownId = 0xffffffff;  ///< FUSE_INVALID_UIDGID
/// FUSE_REQUEST_TIMEOUT (7.43): the kernel ends a whole mount when one request waits longer. fuse_init_out names the
/// seconds, at kRequestTimeoutAt.
constexpr std::uint64_t kRequestTimeout = std::uint64_t{1} << 42;
constexpr std::size_t kRequestTimeoutAt = 40;
static_assert(sizeof(fuse_init_out) == 64);
constexpr std::uint32_t kTmpfile = 51;          ///< FUSE_TMPFILE (7.37)
constexpr std::uint32_t kStatx = 52;            ///< FUSE_STATX (7.39)
constexpr std::uint32_t kCopyFileRange64 = 53;  ///< FUSE_COPY_FILE_RANGE_64 (7.45)

/// FUSE_NOTIFY_RESEND (7.40, Linux 6.9) queues again all requests that were read and not replied to. Their IDs then
/// have this bit (FUSE_UNIQUE_RESEND).
constexpr int kNotifyResend = 7;
constexpr std::uint64_t kResent = std::uint64_t{1} << 63;

/// FUSE_NOTIFY_PRUNE (7.45, Linux 6.18) evicts unused inodes. `count` node numbers follow the structure.
constexpr int kNotifyPrune = 9;
struct NotifyPrune {
  std::uint32_t count;
  std::uint32_t padding;
  std::uint64_t spare;
};
constexpr std::uint32_t kMinorOfPrune = 45;
constexpr std::uint32_t kMinorOfNoFlush = 35;  ///< FOPEN_NOFLUSH, from Linux 5.16
constexpr std::uint32_t kMinorOfLinux61 = 37;

/// FOPEN_PARALLEL_DIRECT_WRITES (7.38): writes within i_size through a direct handle share the inode lock. The rules
/// for that changed until Linux 6.9, and were read from 6.12 on.
constexpr std::uint32_t kOpenParallelWrites = 1U << 6;
constexpr std::uint32_t kMinorOfLinux612 = 41;

/// FUSE_HAS_EXPIRE_ONLY (Linux 6.5) says that NOTIFY_INVAL_ENTRY knows FUSE_EXPIRE_ONLY. Older kernels ignore that
/// flag.
constexpr std::uint64_t kHasExpireOnly = std::uint64_t{1} << 35;
constexpr std::uint32_t kExpireOnly = 1;
/// fuse_notify_inval_entry_out
struct NotifyEntry {
  std::uint64_t parent;
  std::uint32_t name_bytes;
  std::uint32_t flags;
};

/// The error for a LOOKUP that cannot be served now. After any other error the kernel drops the dentry that it was
/// revalidating, and detaches every mount on it and below it (fuse_dentry_revalidate(), d_invalidate()). Kernels before
/// Linux 6.6 may make that exception only for ENOMEM.
constexpr int lookup_failure(std::uint32_t minor) {
  constexpr std::uint32_t kMinorOfLinux66 = 39;
  return minor >= kMinorOfLinux66 ? EINTR : ENOMEM;
}

/// Opcodes are small and dense; counters and handlers are arrays of this size.
constexpr std::uint32_t kOpcodes = 64;
/// "LOOKUP", "WRITE", ...; null for opcodes that the front does not know.
const char* opcode_name(std::uint32_t opcode);

}  // namespace corral::protocol
