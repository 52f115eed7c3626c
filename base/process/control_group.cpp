#include "base/process/control_group.h"

#include <csignal>
#include <fstream>
#include <set>
#include <string_view>

#include <sys/stat.h>
#include <unistd.h>

#include "base/path_prefix.h"

namespace corral {

namespace {
bool write_to(const std::string& file, std::string_view text) {
  std::ofstream out(file);
  out << text << std::flush;
  return out.good();
}
}  // namespace

ControlGroup ControlGroup::make(const std::string& name) {
  const std::string parent = at(path_of("/proc/self"), read_mount_table()).directory();
  const std::string directory = parent + "/" + name;
  if (parent.empty() || mkdir(directory.c_str(), 0755) != 0) return {};
  return ControlGroup(directory);
}

std::string ControlGroup::path_of(const std::filesystem::path& process) {
  std::ifstream lines(process / "cgroup");
  for (std::string line; std::getline(lines, line);)
    if (line.starts_with("0::/")) return line.substr(3);
  return {};
}

/// A path outside this process's cgroup namespace starts with "/.."; see cgroup_namespaces(7).
ControlGroup ControlGroup::at(const std::string& path, const std::vector<MountEntry>& own_mounts) {
  if (path.empty() || is_at_or_below(path, "/..")) return {};
  for (const MountEntry& mount : own_mounts) {
    const std::string root = mount.root == "/" ? "" : mount.root;
    if (mount.type == "cgroup2" && is_at_or_below(path, mount.root))
      return ControlGroup(mount.directory + (path == "/" ? "" : path.substr(root.size())));
  }
  return {};
}

std::vector<pid_t> ControlGroup::members(const char* file) const {
  std::vector<pid_t> found;
  if (directory_.empty()) return found;
  // A recursive iterator would end at a cgroup that is removed meanwhile.
  for (std::vector<std::filesystem::path> groups{directory_}; !groups.empty();) {
    const std::filesystem::path group = std::move(groups.back());
    groups.pop_back();
    std::ifstream ids(group / file);
    for (pid_t id = 0; ids >> id;)
      found.push_back(id);
    std::error_code error;
    for (std::filesystem::directory_iterator at(group, error), end; !error && at != end; at.increment(error))
      if (std::error_code removed; at->is_directory(removed)) groups.push_back(at->path());
  }
  return found;
}

void ControlGroup::enter() const {
  if (!directory_.empty()) write_to(directory_ + "/cgroup.procs", "0");
}

/// cgroup.kill needs Linux 5.14. Before that, cgroup.freeze keeps the members from forking while they are killed one by
/// one, and a fatal signal still ends a frozen process (Documentation/admin-guide/cgroup-v2.rst).
///
/// The signals also follow cgroup.kill, which misses a process whose main thread has exited (__cgroup_kill() in
/// kernel/cgroup/cgroup.c, before commit da13e0e72a73).
void ControlGroup::kill_all() const {
  if (directory_.empty()) return;
  const bool is_frozen = !write_to(directory_ + "/cgroup.kill", "1") && write_to(directory_ + "/cgroup.freeze", "1");
  std::set<pid_t> killed{0};
  for (std::size_t before = 0; before != killed.size();) {
    before = killed.size();
    for (const pid_t thread : threads())
      if (killed.insert(thread).second) kill(thread, SIGKILL);
  }
  if (is_frozen) write_to(directory_ + "/cgroup.freeze", "0");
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
