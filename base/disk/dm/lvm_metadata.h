/// Reads where LVM's metadata on a physical volume puts a logical volume. A host's device-mapper table may be stale,
/// because LVM changes only the table of the host on which it runs.
///
/// Sources: lib/label/label.h, lib/format_text/layout.h and lib/format_text/export.c of LVM 2.03. Integers are
/// little-endian. All that is read here is untrusted.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "base/disk/dm/device_map.h"

namespace corral {

/// Returns the bytes at an offset of a physical volume.
using ReadPhysicalVolume = std::function<Result<std::string>(std::uint64_t offset_bytes, std::size_t length_bytes)>;

/// The text of the volume group's metadata. It is empty if the device has no label, or no metadata area in use. Fails
/// with EIO if the text is damaged, as it may be while LVM writes it.
Result<std::string> read_lvm_metadata(const ReadPhysicalVolume& read);

struct LvmLayout {
  std::uint64_t sequence = 0;  ///< rises with each change of the group
  /// Devices are named by the UUIDs of physical volumes. A segment that is not stored directly on those, as during a
  /// pvmove, has the type "other". The table is empty if the group no longer has the volume.
  MapTable table{};
};

/// `uuid` is the device-mapper UUID of the logical volume. Returns nothing if the text is not that of its group.
std::optional<LvmLayout> find_lvm_layout(std::string_view metadata, std::string_view uuid);

}  // namespace corral
