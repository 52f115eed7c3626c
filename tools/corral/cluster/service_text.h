/// How `corral service list` and `show` present the JSON of services to people.
#pragma once

#include <string>

#include <nlohmann/json_fwd.hpp>

namespace corral {

std::string describe_service_list(const nlohmann::json& report);
/// A service of a report, with its "definition" and "moved_to".
std::string describe_service_details(const nlohmann::json& service);

}  // namespace corral
