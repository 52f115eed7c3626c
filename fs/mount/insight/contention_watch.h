/// Notices files that keep moving between this node and others, while nobody watches. It then samples all nodes for a
/// second, and reports an event with the path, the processes and the cause. Every node's history gets that event.
#pragma once

#include <map>
#include <stop_token>

#include "fs/control/reports/status.h"
#include "fs/fuse/state/activity.h"
#include "fs/mount/insight/insight_parts.h"

namespace corral {

class ContentionWatch {
 public:
  explicit ContentionWatch(const InsightParts& parts);

  /// Call this once a second.
  Task<void> look(std::stop_token stop);
  /// Another node has reported the file.
  void heard(std::uint64_t number) { told_at_[number] = parts_.executor.now(); }
  /// The worst files of the last seconds.
  const std::vector<reports::Contended>& contended() const { return contended_; }

 private:
  void close_period();
  Task<void> report(std::stop_token stop);

  const InsightParts& parts_;
  std::optional<Activity::Sample> sample_;
  Time period_begun_;
  std::map<std::uint64_t, Time> since_;    ///< by number, for what was contended in every period since
  std::map<std::uint64_t, Time> told_at_;  ///< by any node, lately
  Time next_survey_{};
  std::vector<reports::Contended> contended_;
};

}  // namespace corral
