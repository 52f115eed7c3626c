#include "fs/mount/events/event_history.h"

#include <algorithm>
#include <array>
#include <utility>

namespace corral {

using nlohmann::json;

namespace {
constexpr std::size_t kMostEventTextBytes = 1000;
constexpr std::size_t kMostEventListItems = 10;
constexpr int kMostEventDepth = 6;

constexpr auto kFailureEvents =
    std::to_array<std::string_view>({"fenced", "node-lost", "recovered", "node-recovered", "withdrawn", "crashed",
                                     "rejoined", "lost-changes", "history-lost"});
constexpr auto kChangeEvents = std::to_array<std::string_view>(
    {"join",       "leave",       "unmount",          "node-joined",      "node-left",
     "killed",     "upgraded",    "device-changed",   "damage",           "repaired",
     "frozen",     "thawed",      "settings-changed", "settings-pending", "settings-applied",
     "clock-step", "node-absent", "paused",           "path-down",        "path-up",
     "link-down",  "link-up",     "snapshot-failed"});
/// Of the failures, the changes and all other events. The rest is for the object around the list.
constexpr std::array<std::size_t, 3> kSharePercent{45, 30, 24};

std::size_t share_of(const json& event) {
  const std::string name = decode<reports::Event>(event).value_or(reports::Event()).event;
  if (std::ranges::count(kFailureEvents, name) != 0) return 0;
  return std::ranges::count(kChangeEvents, name) != 0 ? 1 : 2;
}
}  // namespace

json parse_events(std::string_view text) {
  return json::parse(text, [](int depth, json::parse_event_t, json&) { return depth <= kMostEventDepth; }, false);
}

json shortened(json event) {
  json counts = json::object();
  for (const auto& [key, value] : event.items()) {
    if (value.is_string() && value.get_ref<std::string&>().size() > kMostEventTextBytes)
      value = value.get_ref<std::string&>().substr(0, kMostEventTextBytes) + "...";
    if (!value.is_array() || value.size() <= kMostEventListItems) continue;
    counts[key + "_left_out"] = value.size() - kMostEventListItems;
    value.get_ref<json::array_t&>().resize(kMostEventListItems);
  }
  event.update(counts);
  return event;
}

bool EventHistory::contains(const std::string& text) const {
  return std::ranges::find(entries_, text, &Entry::text) != entries_.end();
}

void EventHistory::add(const json& event) {
  std::string text = json_line(event);
  if (!event.is_object() || contains(text)) return;
  const std::size_t share = share_of(event);
  entries_.push_back({share, std::move(text)});
  std::size_t bytes = 0;
  for (const Entry& entry : entries_)
    bytes += entry.share == share ? entry.text.size() + 1 : 0;
  for (; bytes > most_bytes_ / 100 * kSharePercent[share]; ++left_out_) {
    const auto oldest = std::ranges::find(entries_, share, &Entry::share);
    bytes -= oldest->text.size() + 1;
    entries_.erase(oldest);
  }
}

void EventHistory::add(const reports::Events& later) {
  left_out_ += later.left_out;
  for (const json& event : later.events)
    add(event);
}

void EventHistory::remove(const EventHistory& stored) {
  std::erase_if(entries_, [&stored](const Entry& entry) { return stored.contains(entry.text); });
  left_out_ -= std::min(left_out_, stored.left_out_);
}

reports::Events EventHistory::answer() const {
  reports::Events list{.left_out = left_out_};
  for (const Entry& entry : entries_)
    list.events.push_back(parse_events(entry.text));
  return list;
}

std::string EventHistory::text() const {
  std::string list;
  for (const Entry& entry : entries_)
    list.append(list.empty() ? "" : ",").append(entry.text);
  return fmt::format(R"({{"events":[{}],"left_out":{}}})", list, left_out_);
}

}  // namespace corral
