/// Computes a fence agent's deadline from its own timeouts.
#pragma once

#include <string_view>

#include "base/clock.h"

namespace corral {

/// Returns the deadline for one run, given the options ("key=value key=value") and the agent's action=metadata output,
/// which may be empty. Agents wait power_timeout for a host to power off. That is usually 20 s, but 150 s or more for
/// cloud agents.
Duration agent_time(std::string_view options, std::string_view metadata);

}  // namespace corral
