/// Whether a mount of a volume in memory would have anything to replay.
#pragma once

#include <algorithm>

#include "journal/offline/journals.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"

namespace corral::test {

inline Result<bool> journals_are_clean(const DiskImage& image) {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(image);
  SimulatedDevice device(executor, disk, 1);
  NullLogSink sink;
  auto look = [](Executor& in, SimulatedDevice& on, NullLogSink& log) -> Task<Result<bool>> {
    CO_TRY(const VolumeReader reader, co_await VolumeReader::open(on));
    OfflineReplayOptions how;
    how.dry_run = true;
    CO_TRY(const auto journals, co_await replay_offline(in, reader, how, Logger(log)));
    co_return std::ranges::all_of(journals, [](const OfflineReplay& one) { return one.report.head.clean(); });
  };
  return run_to_end(clock, executor, look(executor, device, sink));
}

}  // namespace corral::test
