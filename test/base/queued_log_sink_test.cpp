#include "base/async/queued_log_sink.h"

#include <mutex>
#include <vector>

#include "test/support/catch.h"

namespace {
struct StallingSink final : corral::LogSink {
  bool enabled(corral::LogLevel) const override { return true; }
  void write(corral::LogLevel, std::string_view line) override {
    const std::lock_guard lock(stall);
    lines.emplace_back(line);
  }
  std::mutex stall;
  std::vector<std::string> lines;
};
}  // namespace

TEST_CASE("a stalled log stalls no caller, and later says what it has dropped") {
  constexpr std::size_t kKept = corral::QueuedLogSink::kMostLines;
  auto owned = std::make_unique<StallingSink>();
  StallingSink& sink = *owned;
  corral::QueuedLogSink queued(std::move(owned));
  std::unique_lock stalled(sink.stall);
  for (std::size_t line = 1; line <= kKept + 7; ++line)
    corral::Logger(queued).info("{}", line);
  CHECK(queued.dropped_lines() == 7);
  CHECK_FALSE(queued.flush(std::chrono::milliseconds(1)));
  stalled.unlock();
  REQUIRE(queued.flush(std::chrono::minutes(1)));
  REQUIRE(sink.lines.size() == kKept + 1);
  CHECK(sink.lines[1].starts_with("7 log lines were dropped"));
  CHECK(sink.lines.back() == std::to_string(kKept));
}
