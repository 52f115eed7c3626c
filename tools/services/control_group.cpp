#include "tools/services/control_group.h"

#include <algorithm>
#include <csignal>
#include <fstream>
#include <string_view>
#include <vector>

#include <sys/stat.h>
#include <unistd.h>

#include "base/mount_table.h"

namespace corral {

namespace {
/// This process's cgroup directory, from the "0::" line of /proc/self/cgroup. Empty without cgroup v2.
std::string own_directory() {
  const std::vector<MountEntry> mounts = read_mount_table();
  const auto hierarchy = std::ranges::find(mounts, "cgroup2", &MountEntry::type);
  std::ifstream lines("/proc/self/cgroup");
  for (std::string line; std::getline(lines, line);)
    if (line.starts_with("0::/") && hierarchy != mounts.end())
      return hierarchy->directory + (line == "0::/" ? "" : line.substr(3));
  return {};
}

bool write_to(const std::string& file, std::string_view text) {
  std::ofstream out(file);
  out << text << std::flush;
  return out.good();
}
}  // namespace

ControlGroup ControlGroup::make(const std::string& name) {
  const std::string parent = own_directory();
  const std::string directory = parent + "/" + name;
  if (parent.empty() || mkdir(directory.c_str(), 0755) != 0) return {};
  return ControlGroup(directory);
}

void ControlGroup::enter() const {
  if (!directory_.empty()) write_to(directory_ + "/cgroup.procs", "0");
}

void ControlGroup::kill_all() const {
  if (directory_.empty() || write_to(directory_ + "/cgroup.kill", "1")) return;
  std::ifstream processes(directory_ + "/cgroup.procs");
  for (pid_t pid = 0; processes >> pid;)
    if (pid > 0) kill(pid, SIGKILL);
}

bool ControlGroup::is_empty() const {
  std::ifstream events(directory_ + "/cgroup.events");
  std::string name;
  for (int value = 0; events >> name >> value;)
    if (name == "populated") return value == 0;
  return false;
}

void ControlGroup::remove() const {
  if (!directory_.empty()) rmdir(directory_.c_str());
}

}  // namespace corral
