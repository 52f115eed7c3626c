/// The last kMost events of a mount, across its incarnations, for corral events: those that hooks receive
/// (fs/mount/events/event_hooks.h), and other nodes' joins and departures.
#pragma once

#include <cstddef>
#include <deque>
#include <string>

#include "base/clock.h"
#include "fs/control/reports/status.h"

namespace corral {

class EventHistory {
 public:
  static constexpr std::size_t kMost = 500;
  /// A night of contention must not push the failures out.
  static constexpr std::size_t kMostOfContention = 100;

  /// Adds a JSON object from fs/node/recovery_report.h.
  void add(const std::string& event, WallTime when);
  reports::Events answer() const;
  /// Continues the history of which this is the answer() as text.
  void restore(const std::string& answer);

 private:
  std::deque<nlohmann::json> events_;
  std::size_t left_out_ = 0;
};

}  // namespace corral
