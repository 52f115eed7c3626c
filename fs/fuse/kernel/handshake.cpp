#include "fs/fuse/kernel/handshake.h"

#include <algorithm>
#include <cstring>
#include <limits>

#include <unistd.h>

namespace corral {

namespace {
/// The protocol of Linux 5.10. Older versions lack features that this server does not emulate.
constexpr std::uint32_t kLeastMinor = 32;

fuse_init_out answer_to(const fuse_init_in& in, std::uint64_t agreed, std::uint16_t background) {
  constexpr std::uint32_t kMost = kMaxFuseTransferBytes;
  fuse_init_out out{};
  out.major = protocol::kMajor;
  out.minor = std::min(in.minor, protocol::kMinor);
  out.max_readahead = in.max_readahead;
  out.flags = static_cast<std::uint32_t>(agreed);
  out.flags2 = static_cast<std::uint32_t>(agreed >> 32);
  out.max_background = background;
  out.congestion_threshold = static_cast<std::uint16_t>(background / 4 * 3);
  out.max_write = kMost;
  // The unit is the kernel's page size, which may be 64 KiB. A READ larger than kMost would get a short reply, which
  // the kernel treats as EOF.
  out.max_pages = static_cast<std::uint16_t>(kMost / static_cast<std::uint32_t>(sysconf(_SC_PAGESIZE)));
  out.time_gran = 1;
  if ((agreed & protocol::kRequestTimeout) != 0) {
    constexpr auto kLongestSeconds = std::numeric_limits<std::uint16_t>::max();
    std::memcpy(reinterpret_cast<std::byte*>(&out) + protocol::kRequestTimeoutAt, &kLongestSeconds,
                sizeof(kLongestSeconds));
  }
  return out;
}
}  // namespace

/// FUSE_ATOMIC_O_TRUNC is left out. With it the kernel sends an O_RDONLY|O_TRUNC open before it checks whether the file
/// is being executed. The open then fails with ETXTBSY after the file has been truncated.
std::uint64_t wanted_flags(const FrontSettings& settings, bool shared, bool serves_locks) {
  std::uint64_t flags = FUSE_ASYNC_READ | FUSE_EXPORT_SUPPORT | FUSE_BIG_WRITES | FUSE_DONT_MASK | FUSE_HAS_IOCTL_DIR |
                        FUSE_ASYNC_DIO | FUSE_PARALLEL_DIROPS | FUSE_HANDLE_KILLPRIV_V2 | FUSE_ABORT_ERROR |
                        FUSE_MAX_PAGES | FUSE_CACHE_SYMLINKS | FUSE_EXPLICIT_INVAL_DATA | FUSE_SETXATTR_EXT |
                        FUSE_INIT_EXT | protocol::kDirectIoAllowMmap | protocol::kAllowIdmap;
  if (settings.acl) flags |= FUSE_POSIX_ACL;
  if (serves_locks) flags |= FUSE_POSIX_LOCKS | FUSE_FLOCK_LOCKS;
  if (settings.outlasts_request_timeout) flags |= protocol::kRequestTimeout;
  // With the writeback cache the kernel owns i_size and the timestamps, and never sees another node's changes. The
  // kernel also caches the dentries of a READDIRPLUS reply even if the directory has changed in the meantime.
  if (shared) return flags | protocol::kHasExpireOnly;
  flags |= FUSE_DO_READDIRPLUS | FUSE_READDIRPLUS_AUTO;
  if (settings.writeback_cache) flags |= FUSE_WRITEBACK_CACHE;
  return flags;
}

Result<Agreement> agree(std::span<const std::byte> arguments, std::uint64_t wanted, std::uint16_t background_requests) {
  fuse_init_in in{};
  std::memcpy(&in, arguments.data(), std::min(sizeof(in), arguments.size()));
  if (in.major != protocol::kMajor || in.minor < kLeastMinor)
    return fail(EPROTONOSUPPORT, "the kernel's FUSE protocol is {}.{}; Corral needs {}.{} or later (Linux 5.10)",
                in.major, in.minor, protocol::kMajor, kLeastMinor);
  const std::uint64_t offered = in.flags | ((in.flags & FUSE_INIT_EXT) != 0 ? std::uint64_t{in.flags2} << 32 : 0);
  const std::uint64_t agreed = wanted & offered;
  return Agreement{.minor = in.minor, .flags = agreed, .answer = answer_to(in, agreed, background_requests)};
}

}  // namespace corral
