/// Moves the loop's thread to the processor of its only client, where that makes direct reads and writes faster.
///
/// A client that waits for each answer takes turns with this thread. To wake a thread on the same processor costs a
/// fraction of waking an idle one. But the scheduler may move the client away at each turn, and a client with a deep
/// queue needs a processor of its own. So both ways are tried, again and again, and the faster one is kept.
#pragma once

#include <cstdint>

#include "base/task.h"

namespace corral {

/// Which way the next period goes. Pure.
class FollowChoice {
 public:
  bool follows() const { return best_is_following_ != (periods_ == kPeriodsBetweenTrials); }
  /// So many requests a second came in the period that has ended.
  void period_ended(double rate);

 private:
  static constexpr int kPeriodsBetweenTrials = 16;
  bool best_is_following_ = false;
  int periods_ = 0;  ///< since the last trial
  double sum_ = 0;   ///< of their rates
};

class ClientFollower {
 public:
  explicit ClientFollower(Executor& executor) : watch_(executor) {}

  /// A direct READ or WRITE has come from that thread.
  void note(std::uint32_t thread);

 private:
  Task<void> watch();

  std::uint32_t client_ = 0;    ///< 0: there are several
  std::uint32_t requests_ = 0;  ///< in this period
  Scope watch_;
};

}  // namespace corral
