/// A host's watchdog under virtual time: the simulation of the host looks whether it is due to be reset.
#pragma once

#include <optional>

#include "base/async/task.h"
#include "base/watchdog.h"

namespace corral::test {

class SimulatedWatchdog final : public Watchdog {
 public:
  /// `world` keeps the time that the chip goes by, not a node that may stand still.
  explicit SimulatedWatchdog(Executor& world) : world_(world) {}

  Result<> start(std::chrono::seconds timeout) override {
    if (!present) return fail(ENODEV, "there is no watchdog");
    timeout_ = timeout;
    fed_ = world_.now();
    return {};
  }
  void keep_alive() override { fed_ = world_.now(); }
  std::chrono::seconds timeout() const override { return timeout_.value_or(std::chrono::seconds(0)); }
  Result<> set_timeout(std::chrono::seconds timeout) override { return start(timeout); }
  bool resets() const { return timeout_ && world_.now() - fed_ >= *timeout_; }
  Time fed() const { return fed_; }

  bool present = true;

 private:
  Executor& world_;
  std::optional<std::chrono::seconds> timeout_;
  Time fed_{};
};

}  // namespace corral::test
