#pragma once

#include <mutex>

#include "base/log.h"

namespace corral::csi {

/// Standard error, for many threads.
class SharedLogSink final : public LogSink {
 public:
  bool enabled(LogLevel level) const override { return sink_.enabled(level); }
  void write(LogLevel level, std::string_view line) override {
    const std::lock_guard lock(mutex_);
    sink_.write(level, line);
  }

 private:
  std::mutex mutex_;
  SystemLogSink sink_{"corral-csi", LogLevel::info, true, false};
};

}  // namespace corral::csi
