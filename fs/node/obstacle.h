/// A lasting fault that only one node can see, but that blocks requests on the others. The node announces it with each
/// heartbeat (file_notices.h), for their status. It decides nothing about locks or membership.
#pragma once

#include <cstdint>

namespace corral {

/// The values are part of the wire format.
enum class Obstacle : std::uint8_t {
  none = 0,
  pool_full = 1,  ///< the node keeps changes that the thin pool has refused
  replay_pool_full = 2,
  replay_corrupt = 3,
  replay_failed = 4,  ///< for another reason
};

}  // namespace corral
