/// Measures how long a request's coroutine is suspended, and for what. The executor charges each suspension when it
/// ends, by Clock::recent(), so a request that never waits costs no read of the clock.
#pragma once

#include <algorithm>
#include <cstdint>
#include <utility>

#include "base/clock.h"

namespace corral {

enum class WaitKind : std::uint8_t {
  disk,     ///< every wait that no WaitScope covers: I/O, and the queues in front of it
  locks,    ///< glocks, file locks, the lease, and keeping the kernels' caches coherent
  journal,  ///< log space and commits, with their I/O
};

struct WaitTimes {
  Duration disk{};
  Duration locks{};
  Duration journal{};

  Duration& of(WaitKind kind) { return kind == WaitKind::disk ? disk : kind == WaitKind::locks ? locks : journal; }
  Duration total() const { return disk + locks + journal; }
  WaitTimes& operator+=(const WaitTimes& other) {
    disk += other.disk;
    locks += other.locks;
    journal += other.journal;
    return *this;
  }
};

class WaitClock {
 public:
  void start(Time now) { charged_until_ = now; }
  /// Charges the time since the last call to the present kind.
  void charge(Time now) {
    times_.of(kind) += std::max(now - charged_until_, Duration::zero());
    charged_until_ = now;
  }
  /// Returns what was charged since the last call.
  WaitTimes take() { return std::exchange(times_, {}); }

  WaitKind kind = WaitKind::disk;

 private:
  Time charged_until_{};
  WaitTimes times_;
};

}  // namespace corral
