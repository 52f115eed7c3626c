#include "fs/mount/events/event_history.h"

#include <algorithm>
#include <utility>

#include "base/json_fields.h"

namespace corral {

using nlohmann::json;

void EventHistory::add(const std::string& event, WallTime when) {
  json object = json::parse(event, nullptr, false);
  if (!object.is_object()) return;
  object["time_ms"] = when.seconds * 1000 + when.nanoseconds / 1'000'000;
  events_.push_back(std::move(object));
  const auto is_contention = [](const json& one) { return json_fields::text(one, "event") == "contention"; };
  if (std::cmp_greater(std::ranges::count_if(events_, is_contention), kMostOfContention))
    events_.erase(std::ranges::find_if(events_, is_contention));
  else if (events_.size() > kMost)
    events_.pop_front();
  else
    return;
  ++left_out_;
}

void EventHistory::restore(const std::string& answer) {
  const json earlier = json::parse(answer, nullptr, false);
  if (!earlier.is_object()) return;
  const json events = earlier.value("events", json::array());
  events_.insert(events_.begin(), events.begin(), events.end());
  left_out_ += earlier.value("left_out", std::size_t{0});
  for (; events_.size() > kMost; ++left_out_)
    events_.pop_front();
}

json EventHistory::answer() const {
  return {{"events", events_}, {"left_out", left_out_}};
}

}  // namespace corral
