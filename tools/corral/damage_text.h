/// The record of damage in words, for status and scrub.
#pragma once

#include <string>
#include <vector>

#include "fs/control/reports/scrub.h"

namespace corral {

struct DamageText {
  std::string found;
  std::string advice;
  bool fails_calls = true;
};
/// `directory` is the mount point, or empty. `root` is the directory of the volume that it shows.
std::vector<DamageText> describe_damage(const reports::Damage& damage, const std::string& directory,
                                        const std::string& root);
/// The path of an entry or a finding on this host, with a colon. Empty if it has none.
std::string damaged_path(const reports::DamagedObject& object, const std::string& directory, const std::string& root);

}  // namespace corral
