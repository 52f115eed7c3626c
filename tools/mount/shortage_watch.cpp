#include "tools/mount/shortage_watch.h"

#include <sys/eventfd.h>

#include "base/memory_reserve.h"

namespace corral {

namespace {
constexpr Duration kRefillInterval = std::chrono::seconds(1);
}

ShortageWatch::ShortageWatch(EventLoop& loop, Logger log)
    : log_(std::move(log)), started_(loop.executor()), running_(loop.executor()) {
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

}  // namespace corral
