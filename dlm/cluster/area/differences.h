/// Where the live nodes of a cluster differ from each other, from the volume's settings or from this program, in ways
/// that an administrator should end. It is read from their slots (SlotSettings).
#pragma once

#include <string>
#include <vector>

#include "dlm/cluster/area/observation.h"

namespace corral::cluster {

/// The release of the slot's node. Nodes before kRulesOfSettings do not tell it.
std::string release_of(const Slot& slot);

/// Whether the comma-separated options include this one.
bool has_option(std::string_view options, std::string_view option);

struct Difference {
  std::string found;
  std::string advice;
};
/// `own_release` is that of the program that asks.
std::vector<Difference> find_differences(const Observation& seen, const std::string& own_release);

}  // namespace corral::cluster
