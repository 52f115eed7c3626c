/// Notices files that keep moving between this node and others, while nobody watches. It then samples all nodes for a
/// second, and reports an event with the path, the processes and the cause. Every node's history gets that event.
#pragma once

#include <map>
#include <stop_token>

#include "fs/fuse/state/activity.h"
#include "fs/mount/insight/insight_parts.h"

namespace corral {

class ContentionWatch {
 public:
  explicit ContentionWatch(const InsightParts& parts);

  /// Call this once a second.
  Task<void> look(std::stop_token stop);
  /// Another node has reported the file.
  void heard(const nlohmann::json& news);
  /// The worst files of the last seconds: "type", "number", "path", "hand_overs_per_s", "for_ms" and "sustained".
  const nlohmann::json& contended() const { return contended_; }

 private:
  void close_period();
  Task<void> report(std::stop_token stop);

  const InsightParts& parts_;
  std::optional<Activity::Sample> sample_;
  Time period_begun_;
  std::map<std::uint64_t, Time> since_;    ///< by number, for what was contended in every period since
  std::map<std::uint64_t, Time> told_at_;  ///< by any node, lately
  Time next_survey_{};
  nlohmann::json contended_ = nlohmann::json::array();
};

}  // namespace corral
