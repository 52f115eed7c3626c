#include "services/descendants.h"

#include <csignal>
#include <cstdlib>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include <dirent.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "base/first_line.h"
#include "base/process_state.h"

namespace corral {

namespace {
struct Process {
  pid_t parent = 0;
  std::string started;  ///< start time, which detects PID reuse
};

std::optional<Process> look_at(pid_t pid) {
  using process_field::kParent;
  using process_field::kStarted;
  const std::vector<std::string> fields = process_stat(std::to_string(pid));
  if (fields.size() <= kStarted) return std::nullopt;
  return Process{.parent = static_cast<pid_t>(std::strtol(fields[kParent].c_str(), nullptr, 10)),
                 .started = fields[kStarted]};
}

std::map<pid_t, Process> all_processes() {
  std::map<pid_t, Process> found;
  DIR* list = opendir("/proc");
  if (list == nullptr) return found;
  while (const dirent* entry = readdir(list)) {
    const auto pid = static_cast<pid_t>(std::strtol(entry->d_name, nullptr, 10));
    if (pid <= 0) continue;
    if (const auto process = look_at(pid)) found.emplace(pid, *process);
  }
  closedir(list);
  return found;
}

/// The roots and their descendants, in breadth-first order.
std::vector<pid_t> families_among(const std::map<pid_t, Process>& all, std::vector<pid_t> found,
                                  const std::function<bool(pid_t)>& is_spared) {
  std::multimap<pid_t, pid_t> children;
  for (const auto& [pid, process] : all)
    children.emplace(process.parent, pid);
  for (std::size_t next = 0; next < found.size(); ++next) {
    const auto [begin, end] = children.equal_range(found[next]);
    for (auto child = begin; child != end; ++child)
      if (!is_spared(child->second)) found.push_back(child->second);
    children.erase(begin, end);  // one root may descend from another
  }
  return found;
}

/// A script that has started `mount.corral -f` may be among the killed processes.
bool serves_a_mount(pid_t pid) {
  const std::string name = first_line("/proc/" + std::to_string(pid) + "/comm");
  return pid == getpid() || name == "corral-restart" || name == "mount.corral";
}

/// Does not signal a later process that has reused the PID.
void send_signal(pid_t pid, const Process& process, int signal) {
  const FileDescriptor handle(static_cast<int>(syscall(SYS_pidfd_open, pid, 0)));
  const auto now = look_at(pid);
  if (handle && now && now->started == process.started)
    syscall(SYS_pidfd_send_signal, handle.get(), signal, nullptr, 0);
}
}  // namespace

void signal_descendants(int signal, pid_t spared) {
  const auto all = all_processes();
  for (const pid_t pid : families_among(all, {getpid()}, [spared](pid_t child) { return child == spared; }))
    if (pid != getpid()) send_signal(pid, all.at(pid), signal);
}

/// Stop them all first. A child forked after the /proc scan could not be found once its parent is dead.
void kill_with_descendants(std::vector<pid_t> roots) {
  constexpr int kMostLooks = 100;
  std::erase(roots, getpid());
  std::map<pid_t, Process> stopped;
  bool found_more = !roots.empty();
  for (int look = 0; found_more && look < kMostLooks; ++look) {
    found_more = false;
    const auto all = all_processes();
    for (const pid_t pid : families_among(all, roots, serves_a_mount)) {
      if (!all.contains(pid) || !stopped.emplace(pid, all.at(pid)).second) continue;
      send_signal(pid, all.at(pid), SIGSTOP);
      found_more = true;
    }
  }
  for (const auto& [pid, process] : stopped)
    send_signal(pid, process, SIGKILL);
}

}  // namespace corral
