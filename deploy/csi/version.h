/// The driver's identity.
#pragma once

namespace corral::csi {

/// Storage classes and persistent volumes store this name, so it can never change.
constexpr const char* kDriverName = "corral.csi";

const char* driver_version();

}  // namespace corral::csi
