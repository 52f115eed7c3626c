/// Where a logical volume is stored, in terms that are the same on every host, so that nodes can compare it.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "base/async/event_loop.h"
#include "base/disk/dm/device_map.h"
#include "base/disk/dm/lvm_metadata.h"

namespace corral {

struct VolumeMapping {
  /// Empty if the named device is not mapped, or is a multipath device, whose table changes with its paths.
  static Task<Result<std::optional<VolumeMapping>>> of(EventLoop& loop, std::string device);

  /// A hash of where the first `bytes` bytes are stored; never 0.
  std::uint64_t digest(std::uint64_t bytes) const;
  /// Whether LVM's metadata puts the first `bytes` bytes where the table does. It is empty if LVM does not say, and for
  /// tables with other targets than "linear" and "striped".
  std::optional<bool> agrees_with_lvm(std::uint64_t bytes) const;

  MapTable table;
  /// The UUID of each device's physical volume; empty for other devices. Device numbers differ between hosts, and so
  /// may the identifiers of a disk.
  std::map<std::string, std::string> physical_volumes{};
  std::shared_ptr<MapTableReader> reader{};
  std::optional<LvmLayout> lvm{};  ///< the newest that the physical volumes have
  bool lvm_unreadable = false;     ///< a physical volume's metadata could not be read
};

/// From the first sectors of a device; empty if they have no LVM label.
std::string physical_volume_uuid(std::span<const std::byte> first_sectors);

}  // namespace corral
