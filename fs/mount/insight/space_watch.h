/// Knows how full the volume is, for status and metrics, and reports a nearly full one as an event.
///
/// statfs(2) takes a glock from every writer and makes it commit, which is too much for a regular check. So a node
/// whose own figures have changed asks the others for the counters in their memory, and tells all of them the sum. An
/// idle cluster sends nothing.
#pragma once

#include <stop_token>

#include "fs/control/reports/status.h"
#include "fs/core/space/statfs_counters.h"
#include "fs/mount/insight/insight_parts.h"

namespace corral {

class SpaceWatch {
 public:
  static constexpr std::uint64_t kLowFromPercent = 90;
  static constexpr std::uint64_t kLowUntilPercent = 88;

  explicit SpaceWatch(const InsightParts& parts);

  /// Call this once a second. It may read the disk, but never waits long for another node.
  Task<void> look(std::stop_token stop);
  /// This node's reply to the question "space".
  peers::Space counters() const;
  /// Takes another node's sum.
  void heard(const peers::SpaceSum& sum);
  reports::Space describe() const;
  /// False while it reads the statfs file, which it does if no node has that cached.
  bool is_idle() const { return !is_reading_; }

 private:
  bool is_due() const;
  Task<void> add_up(std::stop_token stop);
  peers::SpaceMark mark() const;
  void tell_others(peers::SpaceSum sum) const;
  void take(std::uint64_t total_blocks, std::uint64_t free_blocks);

  const InsightParts& parts_;
  StatfsCounters& counters_;
  SpaceFigures known_;
  /// This node's own figures as known_ includes them. A change since its reply is not in the sum, and still counts.
  peers::SpaceMark own_then_;
  std::optional<Time> known_at_;
  ViewNumber view_then_{};
  bool is_low_ = false;
  bool is_reading_ = false;
};

}  // namespace corral
