/// fsck and the record of damage (base/ondisk/damage_record.h). fsck reads no file data, so it leaves those entries
/// alone.
#pragma once

#include "journal/offline/volume_reader.h"

namespace corral::fsck {

/// True if a mount has recorded damage that calls for a full check.
Task<bool> has_recorded_damage(const VolumeReader& volume);
/// After all repairs are on the device.
Task<Result<>> clear_recorded_damage(Device& device);

}  // namespace corral::fsck
