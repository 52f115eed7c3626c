#include "base/memory/memory_limit.h"

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "base/first_line.h"
#include "base/mount_table.h"
#include "base/parse_number.h"

namespace corral {

namespace {
bool lists_memory(const std::string& controllers) {
  return ("," + controllers + ",").contains(",memory,");
}

/// Lowers `limit` to those of the cgroup and its ancestors within the mounted part of the hierarchy.
void lower_to_limits(const MountEntry& hierarchy, const std::string& cgroup, std::optional<std::uint64_t>& limit) {
  const std::filesystem::path below = std::filesystem::path(cgroup).lexically_relative(hierarchy.root);
  if (below.empty() || *below.begin() == "..") return;
  std::filesystem::path directory = hierarchy.directory;
  for (const auto& step : "." / below) {
    directory /= step;
    for (const char* file : {"memory.max", "memory.high", "memory.limit_in_bytes"})
      if (const auto bytes = parse_number(first_line(directory / file)))
        limit = std::min(*bytes, limit.value_or(*bytes));
  }
}
}  // namespace

std::optional<std::uint64_t> cgroup_memory_limit(const std::string& process) {
  const std::vector<MountEntry> mounts = read_mount_table(process + "/mountinfo");
  std::optional<std::uint64_t> limit;
  std::ifstream lines(process + "/cgroup");
  // cgroups(7): "ID:controllers:path", without controllers for v2.
  for (std::string id, controllers, cgroup;
       std::getline(lines, id, ':') && std::getline(lines, controllers, ':') && std::getline(lines, cgroup);) {
    for (const MountEntry& mount : mounts) {
      const bool v1 = mount.type == "cgroup" && lists_memory(controllers) && lists_memory(mount.options);
      if (v1 || (mount.type == "cgroup2" && controllers.empty())) lower_to_limits(mount, cgroup, limit);
    }
  }
  return limit;
}

}  // namespace corral
