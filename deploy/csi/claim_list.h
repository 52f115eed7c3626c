/// `corral-csi claims`: lists the claims of a mounted volume, or prints the objects that bring them back into
/// Kubernetes. It needs neither the driver nor the API server, and changes nothing.
#pragma once

#include <span>
#include <string>

#include "base/result.h"

namespace corral::csi {

/// A damaged claim is reported and fails the command, but the others are still printed.
Result<> list_claims(std::span<const std::string> arguments);

}  // namespace corral::csi
