/// The record of damage in words, for status and scrub. The argument is summarize_damage()'s object.
#pragma once

#include <string>
#include <vector>

#include <nlohmann/json.hpp>

namespace corral {

struct DamageText {
  std::string found;
  std::string advice;
  bool fails_calls = true;
};
/// `directory` is the mount point, or empty. `root` is the directory of the volume that it shows.
std::vector<DamageText> describe_damage(const nlohmann::json& damage, const std::string& directory,
                                        const std::string& root);
/// The path of an entry or a finding on this host, with a colon. Empty if it has none.
std::string damaged_path(const nlohmann::json& entry, const std::string& directory, const std::string& root);

}  // namespace corral
