/// The file volumes.json, in which the administrator names the volumes (see corral-csi(8)). A storage class refers to
/// a volume by its name, so no request can make the driver open another device.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace corral::csi {

struct VolumeSettings {
  std::string name;
  std::string device;
  std::string options;            ///< for mount.corral
  std::string format_on;          ///< the only node that may format the device; empty for none
  std::string failure_timeout{};  ///< for corral config set; empty leaves it as it is
  std::string chap{};             ///< a directory of the driver's pod with the files username and password, or empty
};

/// Up to `most` lower-case letters, digits and hyphens, of which the first is no hyphen.
bool is_plain_name(std::string_view name, std::size_t most);

/// A volume's name becomes part of its lock table.
constexpr std::size_t kMostVolumeNameBytes = 30;

Result<std::vector<VolumeSettings>> read_volumes(const std::string& path);

}  // namespace corral::csi
