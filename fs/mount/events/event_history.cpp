#include "fs/mount/events/event_history.h"

#include <algorithm>
#include <utility>

namespace corral {

using nlohmann::json;

void EventHistory::add(const std::string& event, WallTime when) {
  json object = json::parse(event, nullptr, false);
  if (!object.is_object()) return;
  object["time_ms"] = when.seconds * 1000 + when.nanoseconds / 1'000'000;
  events_.push_back(std::move(object));
  const auto is_contention = [](const json& one) { return one.contains("event") && one["event"] == "contention"; };
  if (std::cmp_greater(std::ranges::count_if(events_, is_contention), kMostOfContention))
    events_.erase(std::ranges::find_if(events_, is_contention));
  else if (events_.size() > kMost)
    events_.pop_front();
  else
    return;
  ++left_out_;
}

void EventHistory::restore(const std::string& answer) {
  const auto earlier = decode<reports::Events>(json::parse(answer, nullptr, false));
  if (!earlier) return;
  events_.insert(events_.begin(), earlier->events.begin(), earlier->events.end());
  left_out_ += earlier->left_out;
  for (; events_.size() > kMost; ++left_out_)
    events_.pop_front();
}

reports::Events EventHistory::answer() const {
  return {.events = std::vector<json>(events_.begin(), events_.end()), .left_out = left_out_};
}

}  // namespace corral
