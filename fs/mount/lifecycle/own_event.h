/// The events that a mount reports about itself, such as `crashed` and `killed`.
#pragma once

#include <string>

#include <nlohmann/json.hpp>

#include "base/log.h"
#include "fs/mount/options/mount_arguments.h"

namespace corral {

/// Logs the event, and returns the JSON text for the hooks. `about` has further fields.
std::string log_own_event(const MountArguments& arguments, const Logger& log, const std::string& event,
                          const std::string& detail, nlohmann::json about);

/// The detail of the event `crashed`.
std::string describe_crash(int signal);

}  // namespace corral
