/// Rehearses how the new program of an upgrade opens the volume. If that failed after exec(2), the previous program
/// would fail in the same way, and open files would get EIO. The check blocks, like those of new_program.h.
#pragma once

#include <string>

#include "fs/mount/handover/new_program.h"

namespace corral {

struct UpgradedVolume {
  std::string device;
  std::string uuid;  ///< empty if it is not known
  bool clustered = false;
  bool read_only = false;
};

/// An iSCSI login uses a new ISID, so the mount's own session continues.
Result<> check_device_opens_again(const UpgradedProcess& process, const UpgradedVolume& volume);

}  // namespace corral
