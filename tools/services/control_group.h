/// A cgroup (v2) for the processes of one service. The kernel can kill them all at once, and reports whether any remain
/// even after their parent has exited. Not every host has cgroup v2.
#pragma once

#include <string>

namespace corral {

class ControlGroup {
 public:
  /// No cgroup.
  ControlGroup() = default;
  /// A cgroup that another process created.
  explicit ControlGroup(std::string directory) : directory_(std::move(directory)) {}
  /// Creates a child of this process's cgroup. Returns no cgroup if the host does not allow that.
  static ControlGroup make(const std::string& name);

  /// Empty if there is no cgroup.
  const std::string& directory() const { return directory_; }
  /// Moves this process, and so its future children, into the cgroup.
  void enter() const;
  /// Uses cgroup.kill on Linux 5.14 and later (Documentation/admin-guide/cgroup-v2.rst), and otherwise kills them one
  /// by one.
  void kill_all() const;
  /// Whether the kernel reports that no process is left. False if there is no cgroup.
  bool is_empty() const;
  void remove() const;

 private:
  std::string directory_;
};

}  // namespace corral
