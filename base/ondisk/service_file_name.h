/// The name of the system file with the definitions of services, in the master directory. See "Service definitions" in
/// docs/internals/SPEC.md.
#pragma once

namespace corral::ondisk {

inline constexpr const char* kDefinitionFileName = "corral_services";

}  // namespace corral::ondisk
