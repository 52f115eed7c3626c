/// The superblock of a crashed single-node mount, where it holds the volume's block device or the image's loop device.
///
/// The kernel keeps that device claimed for as long as any process has its working directory in the dead mount, or a
/// copy of the mount in its namespace. The next mount need not wait for that. It holds the dead superblock itself, so
/// that the claim cannot end under it, and mounts on a stand-in.
#pragma once

#include <string>

#include "base/file_descriptor.h"
#include "fs/fuse/kernel/own_mount.h"

namespace corral {

class DeadSuperblock {
 public:
  /// The crashed mount must still have its claim, so that no other mount can have the device.
  DeadSuperblock(const std::string& volume, SuperblockName::SecurityOptions security_options);

  /// A descriptor that keeps the superblock, and thus the claim. Empty if the kernel has released the superblock, or if
  /// its connection has not ended.
  FileDescriptor hold() const;

 private:
  SuperblockName name_;
  FileDescriptor connection_;
};

}  // namespace corral
