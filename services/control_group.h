/// A control group (cgroup v2) for the processes of one service: the kernel ends all of them at once, and tells whether
/// any is left even when the process that started them has ended. Hosts need not have it.
#pragma once

#include <string>

namespace corral {

class ControlGroup {
 public:
  /// Of none.
  ControlGroup() = default;
  /// One that another process made.
  explicit ControlGroup(std::string folder) : folder_(std::move(folder)) {}
  /// A new one beneath that of this process; none where the host does not let it.
  static ControlGroup make(const std::string& name);

  /// Empty for none.
  const std::string& folder() const { return folder_; }
  /// This process, and those that it starts from now on.
  void enter() const;
  /// Linux 5.14 and later (cgroup.kill in Documentation/admin-guide/cgroup-v2.rst); before, one by one.
  void kill_all() const;
  /// Whether no process is left, as the kernel says; false for none.
  bool is_empty() const;
  void remove() const;

 private:
  std::string folder_;
};

}  // namespace corral
