/// The crashed process whose mount this one continues, and what the next incarnation must wait for because of it.
#pragma once

#include <vector>

#include "fs/mount/lifecycle/mount_parts.h"

namespace corral {

class Predecessor {
 public:
  /// After several crashes in a row, an earlier process may be the last to exit.
  Predecessor(MountParts& mount, std::vector<FileDescriptor> pidfds) : mount_(mount), pidfds_(std::move(pidfds)) {}

  // Call these in order.

  Task<void> outlast_process();
  Task<void> keep_port_closed();

 private:
  MountParts& mount_;
  std::vector<FileDescriptor> pidfds_;
  Time exited_;
};

}  // namespace corral
