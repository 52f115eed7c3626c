/// Adds "user" beside each "uid" of a report. Users of a shared volume have the same UID on all hosts, so this host's
/// names are used. A directory server may hang, and the report then keeps the numbers.
#pragma once

#include <nlohmann/json_fwd.hpp>

namespace corral {

void add_user_names(nlohmann::json& report);

}  // namespace corral
