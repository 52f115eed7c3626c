#include "tools/corral/damage_text.h"

#include "base/quoted.h"

namespace corral {

std::string damaged_path(const nlohmann::json& entry, const std::string& directory) {
  if (!entry.value("path", nlohmann::json()).is_string()) return "";
  const std::string path = entry.value("path", "");
  return escaped((path.starts_with('/') ? directory : "") + path) + ": ";
}

std::vector<DamageText> describe_damage(const nlohmann::json& damage, const std::string& directory) {
  std::vector<DamageText> texts;
  if (!damage.is_object()) return texts;
  const std::string scrub = "corral scrub " + (directory.empty() ? "MOUNTPOINT" : escaped(directory));
  for (const nlohmann::json& entry : damage.value("entries", nlohmann::json::array())) {
    const std::string kind = entry.value("kind", "");
    std::string advice = scrub + " says what a repair would lose";
    if (kind == "data") advice = scrub + " --data gives the file's present path; delete or restore that file";
    if (kind == "resource-group" || kind == "leftover") advice = "run fsck.corral when no node has the volume mounted";
    texts.push_back({damaged_path(entry, directory) + escaped(entry.value("problem", "")), advice, kind != "leftover"});
  }
  return texts;
}

}  // namespace corral
