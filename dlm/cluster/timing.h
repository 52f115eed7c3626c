/// Every time of the cluster, derived from the one that operators set.
///
/// While that changes, some nodes still rely on the old value. A node therefore takes its lease and its pace from the
/// setting, but waits for others by the longest timeout that any slot publishes (membership/lease.h).
#pragma once

#include <algorithm>
#include <chrono>

#include "base/clock.h"
#include "dlm/cluster/area/area_format.h"

namespace corral::cluster {

inline std::uint32_t slot_milliseconds(Duration time) {
  return static_cast<std::uint32_t>(std::chrono::ceil<std::chrono::milliseconds>(time).count());
}

struct Timing {
  Duration failure_timeout;       ///< a node silent for so long is dead
  Duration own_timeout;           ///< the setting; it is shorter than failure_timeout only during a change
  Duration heartbeat_interval;    ///< from one writing of the own slot to the next, while the cluster changes
  Duration scan_interval;         ///< from one reading of the others' to the next
  Duration hurried_scan;          ///< the same while there is a death to deal with that is known of already
  Duration ended_after;           ///< a node whose host refuses connections, and that is silent for so long, has ended
  Duration late_after;            ///< silent for so long a node is late: what it last said is not relied on
  Duration lease;                 ///< a node serves so long after the begin of its last heartbeat that succeeded
  Duration link_grace;            ///< members that do not hear each other for so long are a split
  Duration claim_wait;            ///< from writing a claim to a slot to looking whether it held
  Duration election_window;       ///< from looking at the view to having written the claim to be first
  Duration election_wait;         ///< from there to looking whether it held; more than the window
  std::chrono::seconds watchdog;  ///< a host whose node is not well any more is reset so long after it last was
  Duration reset_after;           ///< a node silent for so long was reset by its host's watchdog, if it has one

  /// While nothing changes. A longer interval delays the recovery after a process has exited.
  Duration steady_heartbeat_interval(std::size_t members) const {
    const Duration wanted = std::max<Duration>(own_timeout / 50, heartbeat_interval * static_cast<int>(members) / 5);
    return std::max(heartbeat_interval, std::min<Duration>({wanted, own_timeout / 20, std::chrono::seconds(1)}));
  }
  /// A node whose host refuses connections has exited when its slot has not changed for at least this long. `interval`
  /// and `latency` are those that its last heartbeat has published.
  static constexpr Duration silence_of_exit(Duration interval, Duration latency) {
    return interval / 4 * 5 + 2 * latency;
  }
  /// The inverse: the interval that a heartbeat must publish so that this much silence is needed.
  static constexpr Duration interval_for_silence(Duration silence, Duration latency) {
    return std::max(silence - 2 * latency, Duration::zero()) / 5 * 4;
  }
  /// A lease needs two successive scans, of two reads each. It starts to lapse at 1.5 times this latency.
  Duration slow_heartbeat() const { return own_timeout / 8; }

  static constexpr Duration lease_for(Duration timeout) { return timeout / 4 * 3; }
  static constexpr Duration timeout_for(Duration lease) { return lease / 3 * 4; }

  /// `published` is the longest timeout in the slots.
  static Timing of(const Settings& settings, Duration published = {}) {
    const Duration own = std::chrono::milliseconds(settings.failure_timeout_ms);
    const Duration timeout = std::max(own, published);
    // So often that the end of a process shows soon, however long a disk or a host may stand still.
    const Duration heartbeat = std::min<Duration>(own / 10, std::chrono::milliseconds(100));
    return {.failure_timeout = timeout,
            .own_timeout = own,
            .heartbeat_interval = heartbeat,
            .scan_interval = own / 10,
            .hurried_scan = heartbeat / 4,
            .ended_after = heartbeat / 4 * 5,
            .late_after = timeout / 10 * 4,
            .lease = lease_for(own),
            .link_grace = timeout / 2,
            // Not less than half of what earlier versions wait, for so long may one of them take to found the cluster.
            .claim_wait = std::max(timeout / 10, std::min<Duration>(timeout / 5, std::chrono::milliseconds(200))),
            .election_window = timeout / 4,
            .election_wait = timeout / 2,
            .watchdog = std::chrono::duration_cast<std::chrono::seconds>(own),
            // Lease and watchdog, and something for clocks, for the reset, and for what the disk was given before it.
            .reset_after = 2 * timeout + std::chrono::seconds(1)};
  }
};

}  // namespace corral::cluster
