/// The process corral-keeper (keeper.h). It keeps the locks of one incarnation. After the rejoin it locks the claims
/// again as the driver would, which may be down. That starts the next keeper, and this one exits.
#pragma once

#include <span>
#include <string>

#include "base/result.h"

namespace corral::csi {

/// `corral-keeper keep STATE-DIRECTORY VOLUME NODE DEVICE DESCRIPTOR`. It returns in the parent when the daemon is
/// listening.
Result<> run_keeper(std::span<const std::string> arguments);

}  // namespace corral::csi
