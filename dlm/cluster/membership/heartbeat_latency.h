/// Keeps the latencies of this node's heartbeats, from the time when one was due to its completion. A stalled process
/// thus counts like a slow disk. This class does no I/O.
#pragma once

#include <algorithm>
#include <chrono>

#include "base/clock.h"

namespace corral::cluster {

class HeartbeatLatency {
 public:
  void add(Time due, Time ended) {
    if (ended - minute_began_ >= std::chrono::minutes(1)) {
      last_minute_ = this_minute_;
      this_minute_ = {};
      minute_began_ = ended;
    }
    latest_ = ended - due;
    this_minute_ = std::max(this_minute_, latest_);
    worst_ = std::max(worst_, latest_);
  }

  Duration latest() const { return latest_; }
  /// The worst of the last one to two minutes.
  Duration recent_worst() const { return std::max(this_minute_, last_minute_); }
  Duration worst() const { return worst_; }

 private:
  Duration latest_{};
  Duration this_minute_{};
  Duration last_minute_{};
  Duration worst_{};
  Time minute_began_{};
};

}  // namespace corral::cluster
