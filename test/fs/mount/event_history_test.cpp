#include "fs/mount/events/event_history.h"

#include <nlohmann/json.hpp>

#include "test/support/catch.h"

using namespace corral;
using nlohmann::json;

TEST_CASE("events are told with their time, oldest first") {
  EventHistory history;
  history.add(R"({"event": "join", "node": "one"})", {.seconds = 1'700'000'000, .nanoseconds = 12'000'000});
  history.add(R"({"event": "fenced", "node": "two"})", {.seconds = 1'700'000'001, .nanoseconds = 0});
  CHECK(json(history.answer()) == json{{"events",
                                        {{{"event", "join"}, {"node", "one"}, {"time_ms", 1'700'000'000'012}},
                                         {{"event", "fenced"}, {"node", "two"}, {"time_ms", 1'700'000'001'000}}}},
                                       {"left_out", 0}});
}

TEST_CASE("a mount remembers the last events, and how many there were before") {
  EventHistory history;
  for (std::size_t i = 0; i < EventHistory::kMost + 3; ++i)
    history.add(json{{"number", i}}.dump(), {});
  const json answer = history.answer();
  CHECK(answer["events"].size() == EventHistory::kMost);
  CHECK(answer["events"].front()["number"] == 3);
  CHECK(answer["left_out"] == 3);
}

TEST_CASE("a night of contention leaves the other events in the history") {
  EventHistory history;
  history.add(R"({"event": "fenced"})", {});
  for (std::size_t i = 0; i < EventHistory::kMost; ++i)
    history.add(json{{"event", "contention"}, {"number", i}}.dump(), {});
  const json events = history.answer().events;
  CHECK(events.size() == EventHistory::kMostOfContention + 1);
  CHECK(events.front()["event"] == "fenced");
  CHECK(events.back()["number"] == EventHistory::kMost - 1);
}
