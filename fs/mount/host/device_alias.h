/// Mounts a block device under another name.
///
/// The mount table shows the source as mount(2) got it, and df, findmnt, lsblk, umount and systemd go by that name. So
/// a thread calls mount(2) with a root of its own, in which that name is a node of the device. The root is a tmpfs that
/// is attached nowhere, so nothing else sees it, and a crash leaves nothing behind.
#pragma once

#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "fs/mount/host/dead_mount.h"

namespace corral {

class DeviceAlias {
 public:
  /// `name` is an absolute path. Fails without CAP_MKNOD or CAP_SYS_CHROOT.
  static Result<DeviceAlias> make(const std::string& device, const std::string& name);

  const std::string& name() const { return name_; }
  /// Makes the call where name() is the device, with another name for `target`. Returns 0 or errno.
  int mount(const std::string& target, const MountCall& call) const;

 private:
  DeviceAlias(FileDescriptor root, std::string name) : root_(std::move(root)), name_(std::move(name)) {}

  FileDescriptor root_;
  std::string name_;
};

}  // namespace corral
