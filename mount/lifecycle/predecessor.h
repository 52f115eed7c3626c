/// The crashed process whose mount this one continues, and what the next incarnation must wait for because of it.
#pragma once

#include "mount/lifecycle/mount_parts.h"

namespace corral {

class Predecessor {
 public:
  Predecessor(MountParts& mount, FileDescriptor pidfd)
      : mount_(mount), pidfd_(std::move(pidfd)), crashed_(mount.loop.executor().now()) {}

  // Call these in order.

  Task<void> outlast_process();
  Task<void> keep_port_closed();
  Task<void> outlast_leases();

 private:
  MountParts& mount_;
  FileDescriptor pidfd_;
  Time crashed_;  ///< at the latest
  Time exited_;
};

}  // namespace corral
