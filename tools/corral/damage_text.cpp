#include "tools/corral/damage_text.h"

#include "base/quoted.h"

namespace corral {

std::string damaged_path(const reports::DamagedObject& object, const std::string& directory, const std::string& root) {
  if (!object.path) return "";
  const std::string& path = *object.path;
  if (!path.starts_with('/')) return escaped(path) + ": ";
  // The mount has escaped the path already.
  const std::string shown = root == "/" ? "" : escaped(root);
  if (!(path + "/").starts_with(shown + "/")) return escaped(path) + " (outside this bind mount): ";
  return escaped(directory + path.substr(shown.size())) + ": ";
}

std::vector<DamageText> describe_damage(const reports::Damage& damage, const std::string& directory,
                                        const std::string& root) {
  std::vector<DamageText> texts;
  const std::string scrub = "corral scrub " + (directory.empty() || root != "/" ? "MOUNTPOINT" : escaped(directory));
  for (const reports::DamageEntry& entry : damage.entries) {
    const std::string& kind = entry.object.kind;
    std::string advice = scrub + " says what a repair would lose";
    if (kind == "data") advice = scrub + " --data gives the file's present path; delete or restore that file";
    if (kind == "resource-group" || kind == "leftover") advice = "run fsck.corral when no node has the volume mounted";
    texts.push_back({damaged_path(entry.object, directory, root) + escaped(entry.problem), advice, kind != "leftover"});
  }
  return texts;
}

}  // namespace corral
