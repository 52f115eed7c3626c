// lock_recovery [LOCKS]: the longest call into a lock manager while nodes join and die, in CPU time. The event loop can
// write no heartbeat during such a call. Two nodes hold the same LOCKS locks (default: the limit), all with one master.
#include <algorithm>
#include <chrono>
#include <deque>
#include <map>
#include <memory>
#include <string>

#include <fmt/format.h>

#include "base/parse_number.h"
#include "dlm/engine.h"
#include "test/support/manual_clock.h"

namespace corral::dlm {
namespace {

/// About as many as fit into a frame.
constexpr std::size_t kMessagesPerFrame = 1024;

Duration cpu_time() {
  timespec used{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
  return std::chrono::seconds(used.tv_sec) + std::chrono::nanoseconds(used.tv_nsec);
}

Member member(std::uint32_t node) {
  return {.node = NodeId(node), .incarnation = Incarnation(1)};
}

class Engines {
 public:
  void start(std::uint32_t node) { engines_[member(node)] = std::make_unique<Engine>(member(node), clock_, Limits{}); }
  void kill(std::uint32_t node) { engines_.erase(member(node)); }

  void change_view(std::vector<Member> unrecovered) {
    View view{.number = ++view_, .members = {}, .unrecovered = std::move(unrecovered)};
    for (const auto& [self, engine] : engines_)
      view.members.push_back(self);
    call_all([&view](Engine& engine) { engine.enter_view(view); });
    for (const auto& [self, engine] : engines_)
      CHECK_INVARIANT(engine->running());
  }

  template <class Call>
  void call_all(Call work) {
    for (const auto& [self, engine] : engines_)
      call(*engine, work);
    settle();
  }

  void take_locks(std::uint32_t node, std::size_t count) {
    for (std::size_t number = 0; number < count; ++number) {
      const ResourceName name(LockspaceId(1), std::to_string(number));
      call(*engines_.at(member(node)),
           [&name](Engine& engine) { CHECK_INVARIANT(engine.lock(name, Mode::protected_read, {}).has_value()); });
      if (number % kMessagesPerFrame == 0) settle();
    }
    settle();
  }

  void report(const char* what) {
    using std::chrono::milliseconds;
    fmt::print("{}: longest call {} ms, all calls {} ms\n", what, std::exchange(longest_, {}) / milliseconds(1),
               std::exchange(total_, {}) / milliseconds(1));
  }

 private:
  template <class Call>
  void call(Engine& engine, Call work) {
    const Duration before = cpu_time();
    work(engine);
    const Duration used = cpu_time() - before;
    longest_ = std::max(longest_, used);
    total_ += used;
    for (const Action& action : engine.take_actions()) {
      CHECK_INVARIANT(!std::holds_alternative<FaultAction>(action));
      if (std::holds_alternative<PausedAction>(action)) paused_.push_back(&engine);
      if (const auto* send = std::get_if<SendAction>(&action))
        sent_[{engine.self(), send->to}].push_back(send->message);
    }
  }

  void settle() {
    while (!paused_.empty() || !sent_.empty()) {
      for (Engine* paused : std::exchange(paused_, {}))
        call(*paused, [](Engine& engine) { engine.continue_recovery(); });
      for (auto& [ends, messages] : std::exchange(sent_, {}))
        deliver({.view = view_, .from = ends.first, .to = ends.second}, messages);
    }
  }

  void deliver(const FrameHeader& header, std::deque<Message>& messages) {
    while (!messages.empty()) {
      const auto end = messages.begin() + static_cast<std::ptrdiff_t>(std::min(messages.size(), kMessagesPerFrame));
      call(*engines_.at(header.to), [&](Engine& engine) { engine.received(header, {messages.begin(), end}); });
      messages.erase(messages.begin(), end);
    }
  }

  ManualClock clock_;
  std::map<Member, std::unique_ptr<Engine>> engines_;
  ViewNumber view_{0};
  std::vector<Engine*> paused_;
  std::map<std::pair<Member, Member>, std::deque<Message>> sent_;
  Duration longest_{};
  Duration total_{};
};

void measure(std::size_t locks) {
  Engines engines;
  engines.start(0);
  engines.start(1);
  engines.change_view({});
  engines.take_locks(0, locks);
  engines.take_locks(1, locks);
  engines.report("taking the locks");
  engines.start(2);
  engines.change_view({});
  engines.report("a node joins");
  engines.kill(0);
  engines.change_view({member(0)});
  engines.report("the master dies");
  engines.call_all([](Engine& engine) { engine.recovered(member(0)); });
  engines.report("its journal is replayed");
}

}  // namespace
}  // namespace corral::dlm

int main(int argc, char** argv) {
  const std::optional<std::size_t> locks =
      argc == 2 ? corral::parse_number<std::size_t>(argv[1]) : corral::dlm::Limits{}.locks;
  if (argc > 2 || !locks || *locks > corral::dlm::Limits{}.locks) {
    fmt::print(stderr, "usage: lock_recovery [LOCKS]\n");
    return 2;
  }
  corral::dlm::measure(*locks);
}
