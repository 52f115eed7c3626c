/// A cgroup (v2) with the processes of one service or container, and the cgroups below it. The kernel can kill them all
/// at once, and reports whether any remain even after their parent has exited. Not every host has cgroup v2.
#pragma once

#include <filesystem>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/mount_table.h"

namespace corral {

class ControlGroup {
 public:
  /// No cgroup.
  ControlGroup() = default;
  /// A cgroup that another process created.
  explicit ControlGroup(std::string directory) : directory_(std::move(directory)) {}
  /// Creates a child of this process's cgroup. Returns no cgroup if the host does not allow that.
  static ControlGroup make(const std::string& name);
  /// The path in the hierarchy for a process's directory in /proc, such as "/lxc/100/ns". Empty without cgroup v2.
  static std::string path_of(const std::filesystem::path& process);
  /// The cgroup with that path, or none unless `own_mounts`, this process's mount table, leads to it.
  static ControlGroup at(const std::string& path, const std::vector<MountEntry>& own_mounts);

  /// Empty if there is no cgroup.
  const std::string& directory() const { return directory_; }
  /// Moves this process, and so its future children, into the cgroup.
  void enter() const;
  /// A process of another PID namespace is listed as 0.
  std::vector<pid_t> processes() const { return members("cgroup.procs"); }
  std::vector<pid_t> threads() const { return members("cgroup.threads"); }

  /// Afterwards no member returns to user space, however fast the members fork. It does not wait for their exit.
  void kill_all() const;
  /// Whether the kernel reports that no process is left. False if there is no cgroup.
  bool is_empty() const;
  void remove() const;

 private:
  std::vector<pid_t> members(const char* file) const;

  std::string directory_;
};

}  // namespace corral
