/// Reads the record of damage without a mount. Mounts write it in place at once, so no journal needs a replay first.
#pragma once

#include "base/ondisk/damage_record.h"
#include "journal/offline/volume_reader.h"

namespace corral {

/// A record that cannot be read gives one entry that says so.
Task<ondisk::DamageList> read_recorded_damage(const VolumeReader& volume);

}  // namespace corral
