/// Tells damage from the other causes of a failed seal, on a volume that other nodes may be writing.
#pragma once

#include <functional>
#include <span>

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/ondisk/seal.h"

namespace corral {

/// Whether a seal's epoch is still the volume's. The result must be no older than the call.
using IsCurrentEpoch = std::function<Task<Result<bool>>(ondisk::Epoch)>;

/// `bytes` were just read from the block, and suit a transfer. The block is read again if its seal fails, because a
/// read without a glock can be torn. `bytes` are then those of the last read.
Task<Result<bool>> has_damaged_seal(Device& device, BlockNo block, std::span<std::byte> bytes,
                                    const IsCurrentEpoch& is_current);

}  // namespace corral
