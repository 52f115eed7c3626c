#include "fs/mount/host/shortage_watch.h"

#include <sys/eventfd.h>

#include "base/memory/memory_reserve.h"
#include "base/refusals.h"

namespace corral {

namespace {
constexpr Duration kRefillInterval = std::chrono::seconds(1);
constexpr Duration kBetweenLooksAtRefusals = std::chrono::seconds(2);
constexpr Duration kBetweenReports = std::chrono::minutes(10);
}  // namespace

ShortageWatch::ShortageWatch(EventLoop& loop, Logger log)
    : log_(std::move(log)), started_(loop.executor()), running_(loop.executor()) {
  running_.spawn(report_refusals(refusals.tasks,
                                 "the system refuses threads or processes, so shared files are slow or wait; see "
                                 "pids.max of the mount's cgroup, and the process's resource limits"));
  running_.spawn(report_refusals(refusals.descriptors,
                                 "the system refuses descriptors, so shared files are slow or wait; see fs.file-max, "
                                 "and the process's resource limits"));
  const int event = memory_shortage_event();
  if (event < 0) return;
  auto watch = loop.watch_readable(event, [this, event] {
    eventfd_t count = 0;
    eventfd_read(event, &count);
    started_.notify_all();
    return EventLoop::Drained::all;
  });
  if (!watch) {
    log_.warning("the caches will stay small after a shortage of memory: {}", watch.error().describe());
    return;
  }
  watch_ = *std::move(watch);
  running_.spawn(run());
}

Task<void> ShortageWatch::run() {
  for (;;) {
    while (!is_memory_short())
      co_await started_.wait();
    log_.warning(
        "the kernel refuses memory; the mount continues with minimal caches; see Committed_AS in /proc/meminfo, and "
        "the process's resource limits");
    for (bool is_over = false; !is_over; is_over = refill_memory_reserve())
      co_await running_.executor().sleep_for(kRefillInterval);
    log_.info("memory is available again");
  }
}

Task<void> ShortageWatch::report_refusals(std::atomic<unsigned>& count, const char* message) {
  for (;;) {
    const bool was_refused = count.exchange(0) != 0;
    if (was_refused) log_.warning("{}", message);
    co_await running_.executor().sleep_for(was_refused ? kBetweenReports : kBetweenLooksAtRefusals);
  }
}

}  // namespace corral
