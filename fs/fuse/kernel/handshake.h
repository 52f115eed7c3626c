/// Negotiates the protocol with the kernel in FUSE_INIT, the first request of a mount.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

#include "base/result.h"
#include "fs/fuse/kernel/protocol.h"
#include "fs/fuse/kernel/settings.h"

namespace corral {

/// struct fuse_init_in as kernels before 7.36 send it.
constexpr std::size_t kShortInitBytes = 16;

/// The FUSE_INIT flags that the server can use.
std::uint64_t wanted_flags(const FrontSettings& settings, bool shared, bool serves_locks);

struct Agreement {
  std::uint32_t minor = 0;  ///< the kernel's minor protocol version
  std::uint64_t flags = 0;  ///< the wanted flags that the kernel supports
  fuse_init_out answer{};
};
/// `arguments` must hold at least kShortInitBytes. Fails with EPROTONOSUPPORT if the kernel is too old.
Result<Agreement> agree(std::span<const std::byte> arguments, std::uint64_t wanted, std::uint16_t background_requests);

}  // namespace corral
