/// Writes log lines on a thread of its own, so that a stalled syslog daemon, pipe or log file stalls no caller. When
/// the queue is full, lines are dropped, and the log later says how many.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>

#include "base/async/detached_worker.h"
#include "base/log.h"

namespace corral {

/// Thread-safe. The child of a fork(2) may use it only if nothing was logged before.
class QueuedLogSink final : public LogSink {
 public:
  static constexpr std::size_t kMostLines = 4096;

  explicit QueuedLogSink(std::unique_ptr<LogSink> sink);

  bool enabled(LogLevel level) const override { return shared_->sink->enabled(level); }
  void write(LogLevel level, std::string_view line) override;
  bool flush(std::chrono::milliseconds limit) override { return worker_.drain(limit); }
  std::uint64_t dropped_lines() const override { return shared_->dropped; }

 private:
  struct Shared {
    std::unique_ptr<LogSink> sink;
    std::atomic<std::uint64_t> dropped = 0;
    std::uint64_t reported = 0;  ///< only the worker uses this
  };
  std::shared_ptr<Shared> shared_;
  DetachedWorker worker_;
};

}  // namespace corral
