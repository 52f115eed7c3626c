/// Pins the event loop thread to the CPU of its only client, if that makes direct I/O faster.
///
/// A synchronous client alternates with this thread. Waking a thread on the same CPU costs a fraction of waking an idle
/// CPU. But the scheduler may migrate the client at each wake-up, and a client with a deep queue needs its own CPU. So
/// both placements are measured periodically, and the faster one is kept.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>

#include "base/async/detached_worker.h"
#include "base/async/task.h"

namespace corral {

/// Decides whether to follow the client in the next period. This class does no I/O.
class FollowChoice {
 public:
  bool follows() const { return best_is_following_ != (periods_ == kPeriodsBetweenTrials); }
  /// `rate` is the number of requests per second in the period that has just ended.
  void period_ended(double rate);

 private:
  static constexpr int kPeriodsBetweenTrials = 16;
  bool best_is_following_ = false;
  int periods_ = 0;  ///< since the last trial
  double sum_ = 0;   ///< sum of those periods' rates
};

class ClientFollower {
 public:
  explicit ClientFollower(Executor& executor) : watch_(executor) {}

  /// Records a direct READ or WRITE from `thread`.
  void note(std::uint32_t thread);

 private:
  Task<void> watch();
  void look_for_client();

  std::uint32_t client_ = 0;    ///< 0 if there are several clients
  std::uint32_t requests_ = 0;  ///< in this period
  /// Reading /proc/PID/stat may wait for the client's exec(2), so a thread does it.
  DetachedWorker reader_;
  std::shared_ptr<std::atomic<int>> client_cpu_;  ///< null unless its result is awaited
  Scope watch_;
};

}  // namespace corral
