/// Formats a disk that holds nothing.
///
/// Two hosts that both find a disk blank cannot agree through that disk: the slower one could overwrite a volume that
/// is already in use. The configuration therefore names one node that may format it, and a file lock on that node
/// excludes an earlier driver's mkfs.corral.
#pragma once

#include "base/log.h"
#include "base/result.h"
#include "deploy/csi/configuration.h"
#include "deploy/csi/host.h"

namespace corral::csi {

/// Reads the whole device, and runs mkfs.corral if every byte is zero. It does nothing to a Corral or GFS2 volume, and
/// fails with FAILED_PRECONDITION if the device holds anything else. After another error it may be called again.
Result<> format_if_blank(const Host& host, const VolumeSettings& volume, const Logger& log);

/// Whether the device has a volume. It fails if this host cannot read the device.
Result<bool> holds_volume(const std::string& device);

}  // namespace corral::csi
