/// Putting a metadata image back onto a disk, or into an image file.
#pragma once

#include <array>
#include <cstdint>
#include <optional>

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/result.h"
#include "dlm/cluster/area/area_format.h"
#include "fs/fsck/volume.h"
#include "tools/image/image_file.h"

namespace corral::image {

using VolumeUuid = std::array<std::uint8_t, 16>;

struct RestoreOptions {
  /// The device reads as zeros throughout (a new file): blocks of zeros need not be written.
  bool empty_device = false;
  cluster::Secret secret{};   ///< for the cluster area, because an image has none
  fsck::Progress progress{};  ///< told the bytes of blocks written; the total is not known
  /// The volume that the restore overwrites, or whose file it replaces.
  std::optional<VolumeUuid> overwritten{};
  /// Called for each block that gets a new checksum, because an older release has filtered it.
  std::function<void()> on_resealed{};
};

/// The UUID in the device's superblock, however damaged the rest of the volume is.
Task<std::optional<VolumeUuid>> volume_on(Device& device);

/// Reads all of the image and checks it. The reader is new.
Result<Header> verify_image(ImageReader& reader);

/// Writes the image's blocks to the device; all others stay as they are. `reader` is behind its begin(), which gave
/// `header`. The superblock is taken away first and written last, so a device on which this was cut off, or ended with
/// an error, is not taken for a volume. EINVAL, with nothing written, where the device is too small or has larger
/// sectors than the volume has blocks; EEXIST, with nothing written, if the image is of the overwritten volume and
/// lacks data that the restore would destroy; corrupt where the image is damaged. An error says what has become of a
/// device that was not empty.
Task<Result<>> restore_metadata(Device& device, ImageReader& reader, Header header, RestoreOptions options);

}  // namespace corral::image
