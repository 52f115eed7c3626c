/// The first request of a mount (INIT): what the front and the kernel agree on.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

#include "base/result.h"
#include "fuse/kernel/protocol.h"
#include "fuse/requests/request_context.h"

namespace corral {

/// struct fuse_init_in as kernels before 7.36 send it.
constexpr std::size_t kShortInitBytes = 16;

/// Flags of the protocol that the front can make use of.
std::uint64_t wanted_flags(const FrontSettings& settings, bool shared, bool serves_locks);

struct Agreement {
  std::uint32_t minor = 0;  ///< version of the protocol that the kernel speaks
  std::uint64_t flags = 0;  ///< those wanted that it knows
  fuse_init_out answer{};
};
/// `arguments`: at least kShortInitBytes. EPROTONOSUPPORT for a kernel that is too old.
Result<Agreement> agree(std::span<const std::byte> arguments, std::uint64_t wanted, std::uint16_t background_requests);

}  // namespace corral
