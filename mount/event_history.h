/// What has happened to a mount and its cluster, for programs that ask later: the events that hooks are told of
/// (mount/event_hooks.h), and the nodes that came and went. The last kMost of them, over all lives of the mount.
#pragma once

#include <cstddef>
#include <deque>
#include <string>

#include <nlohmann/json.hpp>

#include "base/clock.h"

namespace corral {

class EventHistory {
 public:
  static constexpr std::size_t kMost = 500;

  /// A JSON object, as node/recovery_report.h makes them.
  void add(const std::string& event, WallTime when);
  /// "events": the objects, oldest first, each with "time_ms" since 1970; "left_out": how many were older than these.
  nlohmann::json answer() const;

 private:
  std::deque<nlohmann::json> events_;
  std::size_t left_out_ = 0;
};

}  // namespace corral
