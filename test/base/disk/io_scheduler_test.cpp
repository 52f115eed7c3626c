#include "base/disk/io_scheduler.h"

#include "base/memory/aligned_buffer.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"

namespace corral {
namespace {
using namespace std::chrono_literals;

struct ScheduledDisk {
  explicit ScheduledDisk(SimulatedThrottle chosen) : limits(std::move(chosen)) {}

  Task<void> keep_reading(Device& from, std::size_t bytes, std::uint64_t& count) {
    while (co_await from.read(0, memory.span().first(bytes)))
      ++count;
  }
  void load(Device& from, std::size_t bytes, std::uint64_t& count) {
    for (int reader = 0; reader < 300; ++reader)
      readers.spawn(keep_reading(from, bytes, count));
  }
  void run_for(Duration time) {
    clock.run_until(executor, [this, end = clock.now() + time] { return clock.now() >= end; });
  }
  Duration time_of(Task<Result<>> operation) {
    const Time began = clock.now();
    const Result<> done = run_to_end(clock, executor, std::move(operation));
    REQUIRE(done);
    return clock.now() - began;
  }

  ManualClock clock;
  Executor executor{clock};
  SimulatedThrottle limits;
  SimulatedDisk disk{DiskImage(32 << 20)};
  SimulatedDevice device{executor, disk, 1, {.writes_zeros = true, .read_latency = {5ms, 5ms}, .throttles = {&limits}}};
  IoScheduler scheduler{executor, device};
  AlignedBuffer memory{6 << 20};
  std::uint64_t high = 0;
  std::uint64_t low = 0;
  Scope readers{executor};
};

TEST_CASE("a saturated disk is fully used, and its queue stays short") {
  for (const auto& [bytes, per_second] : {std::pair(4096U, 500U), std::pair(1U << 20, 25U)}) {
    ScheduledDisk slow({.iops = 500, .bytes_per_second = 25 << 20});
    slow.load(slow.scheduler, bytes, slow.high);
    slow.run_for(3s);
    CHECK(slow.high >= 3 * per_second * 95 / 100);
    const AlignedBuffer block(4096);
    CHECK(slow.time_of(slow.device.write(8 << 20, block.span(), WriteMode::write_through)) < 250ms);
    CHECK(slow.time_of(slow.scheduler.write(8 << 20, block.span(), WriteMode::write_through)) < 250ms);
  }
}

TEST_CASE("a disk without limits gets its whole queue depth after a few round trips") {
  ScheduledDisk fast({});
  fast.load(fast.scheduler, 4096, fast.high);
  fast.run_for(33ms);
  CHECK(fast.device.in_flight() >= 127);
  CHECK(fast.device.in_flight() <= 128);
}

TEST_CASE("background commands yield, and do not starve") {
  ScheduledDisk slow({.iops = 500});
  slow.load(slow.scheduler.background(), 4096, slow.low);
  slow.load(slow.scheduler, 4096, slow.high);
  slow.run_for(4s);
  CHECK(slow.high > 3 * slow.low);
  CHECK(slow.high < 6 * slow.low);
}

TEST_CASE("the pieces of a large command land in their places") {
  ScheduledDisk slow({.bytes_per_second = 25 << 20});
  AlignedBuffer written(slow.memory.size());
  for (std::size_t at = 0; at < written.size(); at += 509)
    written.data()[at] = static_cast<std::byte>(at);
  const std::array<WriteSpan, 2> spans{written.span().first(1536), written.span().subspan(1536)};
  slow.time_of(slow.scheduler.write(512, spans, WriteMode::cached));
  CHECK(slow.device.counters().writes == 12);
  slow.time_of(slow.scheduler.write_zeros(4096, 3 << 20));
  CHECK(slow.device.counters().zeroings > 1);
  std::ranges::fill(written.span().subspan(4096 - 512, 3 << 20), std::byte{0});
  slow.time_of(slow.scheduler.read(512, slow.memory.span()));
  CHECK(std::ranges::equal(slow.memory.span(), written.span()));
}
}  // namespace
}  // namespace corral
