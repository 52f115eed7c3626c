/// A volume made by our mkfs, in memory.
#pragma once

#include <cstdint>

#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"
#include "tools/mkfs/write_volume.h"

namespace corral::test {

inline Task<Result<>> format_device(Executor& executor, Device& device, mkfs::FormatOptions options) {
  CO_TRY(const auto image, mkfs::VolumeImage::plan(options, device.geometry()));
  co_return co_await mkfs::write_volume(executor, device, image);
}

inline Result<DiskImage> format_image(const mkfs::FormatOptions& options, std::uint64_t mebibytes) {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(DiskImage(mebibytes << 20));
  disk.keep_no_history();
  SimulatedDevice device(executor, disk, 1);
  TRY_VOID(run_to_end(clock, executor, format_device(executor, device, options)));
  return disk.contents();
}

}  // namespace corral::test
