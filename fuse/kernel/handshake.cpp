#include "fuse/kernel/handshake.h"

#include <algorithm>
#include <cstring>
#include <limits>

#include <unistd.h>

namespace corral {

namespace {
/// Linux 5.10: what comes before lacks parts of the protocol that this front does not emulate.
constexpr std::uint32_t kLeastMinor = 32;

fuse_init_out answer_to(const fuse_init_in& in, std::uint64_t agreed, std::uint16_t background) {
  constexpr std::uint32_t kMost = RequestContext::kMaxTransferBytes;
  fuse_init_out out{};
  out.major = protocol::kMajor;
  out.minor = std::min(in.minor, protocol::kMinor);
  out.max_readahead = in.max_readahead;
  out.flags = static_cast<std::uint32_t>(agreed);
  out.flags2 = static_cast<std::uint32_t>(agreed >> 32);
  out.max_background = background;
  out.congestion_threshold = static_cast<std::uint16_t>(background / 4 * 3);
  out.max_write = kMost;
  // In pages of the kernel's size, which may be 64 KiB: what is asked for beyond kMost would be answered short, which
  // the kernel takes for the end of the file.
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

/// Not FUSE_ATOMIC_O_TRUNC: with it the kernel hands an opening with O_RDONLY|O_TRUNC over before it sees that the file
/// is a running program, and then refuses (ETXTBSY) what has already been done.
std::uint64_t wanted_flags(const FrontSettings& settings, bool shared, bool serves_locks) {
  std::uint64_t flags = FUSE_ASYNC_READ | FUSE_EXPORT_SUPPORT | FUSE_BIG_WRITES | FUSE_DONT_MASK | FUSE_HAS_IOCTL_DIR |
                        FUSE_ASYNC_DIO | FUSE_PARALLEL_DIROPS | FUSE_HANDLE_KILLPRIV_V2 | FUSE_ABORT_ERROR |
                        FUSE_MAX_PAGES | FUSE_CACHE_SYMLINKS | FUSE_EXPLICIT_INVAL_DATA | FUSE_SETXATTR_EXT |
                        FUSE_INIT_EXT | protocol::kDirectIoAllowMmap | protocol::kAllowIdmap;
  if (settings.acl) flags |= FUSE_POSIX_ACL;
  if (serves_locks) flags |= FUSE_POSIX_LOCKS | FUSE_FLOCK_LOCKS;
  if (settings.outlasts_request_timeout) flags |= protocol::kRequestTimeout;
  // With the writeback cache the kernel owns sizes and times and never sees another node's. What a listing with
  // attributes told, the kernel takes in without regard to a change of names in between.
  if (shared) return flags;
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
