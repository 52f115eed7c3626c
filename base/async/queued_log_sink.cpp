#include "base/async/queued_log_sink.h"

#include <string>
#include <utility>

namespace corral {

QueuedLogSink::QueuedLogSink(std::unique_ptr<LogSink> sink) : shared_(std::make_shared<Shared>()) {
  shared_->sink = std::move(sink);
}

void QueuedLogSink::write(LogLevel level, std::string_view line) {
  if (worker_.pending() >= kMostLines) {
    ++shared_->dropped;
    return;
  }
  worker_.post([shared = shared_, level, text = std::string(line)] {
    shared->sink->write(level, text);
    const std::uint64_t dropped = shared->dropped;
    if (const std::uint64_t more = dropped - std::exchange(shared->reported, dropped); more != 0)
      Logger(*shared->sink).warning("{} log lines were dropped, because the log was not being read", more);
  });
}

}  // namespace corral
