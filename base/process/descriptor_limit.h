/// The limit on open descriptors. The usual soft limit of 1,024 protects programs that use select(2), and is too small
/// for a mount on which many shared files change at once.
#pragma once

#include <cstddef>

namespace corral {

/// Raises the limit as far as the mount needs and may. Without CAP_SYS_RESOURCE the hard limit stays.
void raise_descriptor_limit();
/// For a child that is about to run another program: lowers a raised soft limit to 1,024. Async-signal-safe.
void lower_descriptor_limit();
/// The present soft limit.
std::size_t descriptor_limit();

}  // namespace corral
