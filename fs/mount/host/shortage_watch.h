/// Logs a shortage of memory (base/memory/memory_reserve.h), and ends it when the kernel grants memory again. It also
/// logs refused threads and descriptors (base/refusals.h).
#pragma once

#include <atomic>
#include <memory>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/log.h"

namespace corral {

class ShortageWatch {
 public:
  ShortageWatch(EventLoop& loop, Logger log);

 private:
  Task<void> run();
  Task<void> report_refusals(std::atomic<unsigned>& count, const char* message);

  Logger log_;
  Signal started_;
  std::unique_ptr<EventLoop::Watch> watch_;
  Scope running_;
};

}  // namespace corral
