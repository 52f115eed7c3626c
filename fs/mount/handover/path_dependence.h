/// Finds out whether access to a file needs a Corral mount. A mount process must not use such a file: it would wait for
/// its own reply, or for another node that waits for it. All calls may block on the filesystems that they look at.
#pragma once

#include <filesystem>
#include <set>
#include <vector>

#include <sys/types.h>

#include "base/mount_table.h"

namespace corral {

class PathDependence {
 public:
  /// `mounts` are the st_dev of the filesystems to be avoided.
  explicit PathDependence(std::set<dev_t> mounts) : avoided_(std::move(mounts)) {}
  void avoid_all_corral_mounts();

  /// True for an avoided filesystem, and for one that is stacked on it by a loop device, device-mapper or overlayfs.
  bool includes_filesystem(dev_t device, int depth = 0) const;
  /// True if the path's lookup enters such a filesystem, even if the lookup leaves it again or fails.
  bool includes_path(const std::filesystem::path& path, int depth = 0) const;

 private:
  bool includes_disk(const std::filesystem::path& sysfs, int depth) const;
  bool includes_layer(const MountEntry& overlay, int depth) const;

  std::set<dev_t> avoided_;
  std::vector<MountEntry> table_ = read_mount_table();
};

}  // namespace corral
