#include "fs/mount/users/process_owner.h"

#include <algorithm>
#include <cctype>
#include <fstream>

namespace corral {

namespace {
/// Container engines name a cgroup by the container's ID, with the engine's name in front under systemd.
std::string container_by_id(std::string_view name, std::string_view parent) {
  constexpr std::size_t kIdDigits = 64;
  constexpr std::size_t kShownDigits = 12;
  if (name.ends_with(".scope")) name.remove_suffix(6);
  if (name.size() < kIdDigits) return {};
  const std::string_view id = name.substr(name.size() - kIdDigits);
  if (!std::ranges::all_of(id, [](unsigned char digit) { return std::isxdigit(digit) != 0; })) return {};
  const std::string_view engine = name.size() > kIdDigits ? name.substr(0, name.size() - kIdDigits - 1) : parent;
  const char* kind = engine == "docker" ? "docker " : engine == "libpod" ? "podman " : "container ";
  return kind + std::string(id.substr(0, kShownDigits));
}
}  // namespace

/// A unit may have cgroups of its own below it, and a container has units of its own.
ProcessOwner owner_of_cgroup(const std::filesystem::path& cgroup) {
  constexpr std::string_view kLxcPayload = "lxc.payload.";
  ProcessOwner owner;
  std::string parent;
  for (const std::filesystem::path& part : cgroup) {
    const std::string& name = part.native();
    if (part.extension() == ".service" || part.extension() == ".scope") owner.unit = name;
    if (owner.container.empty()) {
      if (parent == "lxc")
        owner.container = "lxc " + name;
      else if (name.starts_with(kLxcPayload))
        owner.container = "lxc " + name.substr(kLxcPayload.size());
      else if (owner.container = container_by_id(name, parent); !owner.container.empty() && owner.unit == name)
        owner.unit.clear();
    }
    parent = name;
  }
  return owner;
}

ProcessOwner owner_of_process(const std::filesystem::path& process) {
  ProcessOwner owner;
  std::ifstream lines(process / "cgroup");
  for (std::string line; std::getline(lines, line);) {
    if (!line.starts_with("0::") && !line.contains(":name=systemd:")) continue;
    ProcessOwner found = owner_of_cgroup(line.substr(line.find(':', line.find(':') + 1) + 1));
    if (!found.unit.empty() || !found.container.empty()) owner = std::move(found);
  }
  return owner;
}

}  // namespace corral
