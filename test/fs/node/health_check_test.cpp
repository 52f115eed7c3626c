// What a health program's runs make of a node's health.
#include "fs/node/health_check.h"

#include <deque>
#include <vector>

#include "fs/node/tiebreaker.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"

using namespace corral;
using namespace std::chrono_literals;

namespace {

/// Each run takes a while and ends as told; then the last answer again and again.
class ScriptedRuns final : public ProgramRunner {
 public:
  explicit ScriptedRuns(Executor& executor) : executor_(executor) {}
  Task<Result<std::string>> find(std::string) override { co_return fail(ENOENT); }
  Task<Result<ProgramRun>> run(std::string path, std::string input, Duration limit, std::vector<std::string>) override {
    CHECK(path == "/sbin/look");
    CHECK(input.empty());
    CHECK(limit == expected_limit);
    began.push_back(executor_.now());
    co_await executor_.sleep_for(300ms);
    Result<ProgramRun> answer = answers.front();
    if (answers.size() > 1) answers.pop_front();
    co_return answer;
  }

  std::deque<Result<ProgramRun>> answers;
  std::vector<Time> began;
  Duration expected_limit = 5s;

 private:
  Executor& executor_;
};

}  // namespace

TEST_CASE("a run says how sound a node is") {
  CHECK(health_of({0, ""}) == 100);
  CHECK(health_of({0, "all is well\n"}) == 100);
  CHECK(health_of({0, "70\nthe second gateway does not answer\n"}) == 70);
  CHECK(health_of({0, "0"}) == 0);
  CHECK(health_of({0, "101"}) == 100);
  CHECK_FALSE(health_of({1, "100"}).has_value());
}

TEST_CASE("only failures in a row make a node yield, and one success ends that") {
  ManualClock clock;
  Executor executor(clock);
  ScriptedRuns runs(executor);
  const ProgramRun sound{0, ""};
  const ProgramRun bad{1, "no answer"};
  const Result<ProgramRun> late = fail(ETIMEDOUT, "/sbin/look: did not exit within 5 s and was killed");
  runs.answers = {sound, bad, late, sound, bad, bad, late, bad, ProgramRun{0, "40"}, sound};
  std::vector<int> told;
  NullLogSink sink;
  HealthCheck check(
      executor, runs, {.program = "/sbin/look", .interval_s = 5, .failures = 3},
      [&](std::uint8_t health) { told.push_back(health); }, Logger(sink));
  {
    Scope scope(executor);
    scope.spawn(check.run());
    run_to_end(clock, executor, [](Executor& in) -> Task<int> {
      co_await in.sleep_for(51s);
      co_return 0;
    }(executor));
  }
  CHECK(told == std::vector<int>{0, 40, 100});
  REQUIRE(runs.began.size() == 11);
  CHECK(runs.began[10] - runs.began[0] == 50s);
}

TEST_CASE("a tiebreaker's failure or timeout counts at once, but never makes a node unhealthy") {
  ManualClock clock;
  Executor executor(clock);
  ScriptedRuns runs(executor);
  runs.expected_limit = 2s;
  const ProgramRun quorate{0, ""};
  const Result<ProgramRun> late = fail(ETIMEDOUT, "late");
  runs.answers = {quorate, ProgramRun{1, "no quorum"}, late, quorate, late, quorate};
  std::vector<int> told;
  NullLogSink sink;
  const auto tell = [&](bool yields) { told.push_back(NodeStanding{100, yields}.health()); };
  Scope scope(executor);
  scope.spawn(follow_tiebreaker(executor, runs, "/sbin/look", tell, Logger(sink)));
  run_to_end(clock, executor, [](Executor& in) -> Task<int> {
    co_await in.sleep_for(10s);
    co_return 0;
  }(executor));
  CHECK(told == std::vector<int>{50, 100, 50, 100});
  CHECK(NodeStanding{1, true}.health() == 1);
  CHECK(NodeStanding{0, true}.health() == 0);
}
