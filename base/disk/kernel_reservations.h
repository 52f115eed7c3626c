/// Persistent reservations of a block device of the kernel's: a SCSI disk, an NVMe namespace, a multipath device over
/// either; and of the disks that a partition or logical volume lies on.
#pragma once

#include <memory>
#include <string>

#include "base/async/event_loop.h"
#include "base/disk/reservation.h"

namespace corral {

/// Null where the device is none of these. `descriptor` is the open device; it is not kept.
std::unique_ptr<Reservations> open_kernel_reservations(EventLoop& loop, int descriptor, const std::string& name);

}  // namespace corral
