/// What a device-mapper device does with its blocks.
#pragma once

#include <string>
#include <vector>

#include <sys/types.h>

#include "base/result.h"

namespace corral {

/// The types of the targets that its table in force consists of, one for each segment, such as "linear" or "striped"
/// (DM_TABLE_STATUS in linux/dm-ioctl.h). EACCES without CAP_SYS_ADMIN, ENXIO where there is no such device.
Result<std::vector<std::string>> map_target_types(dev_t device);

}  // namespace corral
