// Where no disk fences: an operator, or a program, says that a life can write nothing more.
#include <algorithm>
#include <deque>
#include <memory>
#include <vector>

#include "fence/agent_fencer.h"
#include "fence/disk_fencing.h"
#include "fence/fencing.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/memory_device.h"
#include "test/support/must.h"
#include "test/support/scripted_clone_detector.h"
#include "test/support/simulated_watchdog.h"

using namespace corral;
using namespace corral::test;
using namespace std::chrono_literals;
using cluster::FencePolicy;
using cluster::SlotState;

namespace {

constexpr Member kDead{NodeId(2), Incarnation(500)};
constexpr std::uint64_t kHeartbeat = 33;

/// Answers as told, and remembers what it was asked.
class ScriptedPrograms final : public ProgramRunner {
 public:
  Task<Result<std::string>> find(std::string name) override {
    if (!installed) co_return fail(ENOENT, "there is no program {} in /usr/sbin", name);
    co_return "/usr/sbin/" + name;
  }
  Task<Result<ProgramRun>> run(std::string path, std::string input, Duration limit,
                               std::vector<std::string> helpers) override {
    if (input == "action=metadata\n") co_return ProgramRun{0, description};
    limits.push_back(limit);
    last_helpers = std::move(helpers);
    paths.push_back(std::move(path));
    inputs.push_back(std::move(input));
    REQUIRE_FALSE(answers.empty());
    Result<ProgramRun> answer = answers.front();
    answers.pop_front();
    co_return answer;
  }

  bool installed = true;
  std::string description;  ///< of the agent by itself
  std::deque<Result<ProgramRun>> answers;
  std::vector<std::string> paths;
  std::vector<std::string> inputs;
  std::vector<Duration> limits;
  std::vector<std::string> last_helpers;
};

/// A disk without reservations, with a cluster area in which node "dead" was a member and fell silent.
struct Disk {
  explicit Disk(FencePolicy policy) {
    header.settings.fence = policy;
    if (policy == FencePolicy::agent) header.settings.fence_agent = "fence_lamp";
    header.settings.fence_agent_options = "ip={node}-bmc  login=admin";
    AlignedBuffer contents = cluster::ClusterArea::new_contents(header);
    must(run(device.write(0, contents.span(), WriteMode::write_through)));
    write_slot(kDead, "dead");
  }
  template <class T>
  T run(Task<T> task) {
    return run_to_end(clock, executor, std::move(task));
  }
  void write_slot(Member life, std::string name, std::uint64_t heartbeat = kHeartbeat, std::uint64_t on_device = 0) {
    must(run(area.write_slot({.id = life.node,
                              .cluster = header.cluster,
                              .state = SlotState::member,
                              .incarnation = life.incarnation,
                              .key = fencing_key(header.cluster, life, FencingWay::manual),
                              .heartbeat = heartbeat,
                              .name = std::move(name),
                              .device = on_device})));
  }
  Result<std::unique_ptr<cluster::Fencer>> choose(std::string node_name = "self") {
    return run(choose_fencer(
        {executor, area, writes, programs, watchdog, clone_detector, std::move(node_name), Logger(log)}, header));
  }
  /// Of a node that was in a view with the dead one, and so knows that it has this disk.
  std::unique_ptr<cluster::Fencer> choose_fellow() {
    auto fencer = must(choose());
    must(run(fencer->maintain({.members = {fencer->key_of(kDead)}, .others = {}, .certain = {}})));
    return fencer;
  }
  void acknowledge(Member life, std::uint64_t heartbeat) {
    cluster::Header changed = must(run(area.read_header()));
    changed.acknowledged[life.node.value] = {life.incarnation, heartbeat};
    must(run(area.write_header(changed)));
  }
  int fence(cluster::Fencer& fencer, std::optional<Duration> silence = {}) {
    const Result<> done = run(fencer.fence(kDead, silence));
    if (!done) said = done.error().describe();
    return done ? 0 : done.error().code();
  }

  ManualClock clock;
  Executor executor{clock};
  NullLogSink log;
  ScriptedPrograms programs;
  SimulatedWatchdog watchdog{executor};
  ScriptedCloneDetector clone_detector;
  MemoryDevice device{executor, 1 << 20};
  WriteGate writes{executor, device};
  cluster::ClusterArea area{device, 0};
  cluster::Header header;
  std::string said;
};

Result<ProgramRun> exits(int status) {
  return ProgramRun{status, ""};
}

}  // namespace

TEST_CASE("a disk without reservations needs another way, and says which there are") {
  Disk disk(FencePolicy::scsi_pr);
  const auto none = disk.choose();
  REQUIRE_FALSE(none);
  CHECK(none.error().code() == EOPNOTSUPP);
  CHECK(none.error().message().contains("fence manual"));
  CHECK(none.error().message().contains("agent:NAME"));
}

TEST_CASE("by hand, a life is fenced by a word that is about it as it stands still") {
  Disk disk(FencePolicy::manual);
  const auto fencer = must(disk.choose());
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  CHECK(disk.said.contains("corral fence ack"));
  CHECK(disk.said.contains("dead"));
  // Of an earlier life, or of this one before another heartbeat.
  disk.acknowledge({kDead.node, kDead.incarnation - 1}, kHeartbeat);
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  disk.acknowledge(kDead, kHeartbeat - 1);
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  disk.acknowledge(kDead, kHeartbeat);
  CHECK(disk.fence(*fencer) == 0);
  // It lived after all.
  disk.write_slot(kDead, "dead", kHeartbeat + 1);
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  // The word about this life says nothing of the next one.
  const Member next{kDead.node, kDead.incarnation + 1};
  disk.write_slot(next, "dead");
  CHECK_FALSE(disk.run(fencer->fence(next, {})));
}

TEST_CASE("a node that is back needs no operator's word about the life before") {
  Disk disk(FencePolicy::manual);
  const auto fencer = must(disk.choose());
  // Under another name, or an older life.
  disk.write_slot({NodeId(4), Incarnation(600)}, "another");
  disk.write_slot({NodeId(5), Incarnation(400)}, "dead");
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  disk.write_slot({NodeId(6), Incarnation(600)}, "dead");
  CHECK(disk.fence(*fencer) == 0);
  Disk own(FencePolicy::manual);
  CHECK(own.fence(*must(own.choose("dead"))) == 0);
}

TEST_CASE("an agent's scripts are checked with each run") {
  Disk disk(FencePolicy::agent);
  disk.header.settings.fence_agent_options = "ip=a/b password_script=/etc/{node}.sh token_script=say api_path=/rest";
  const auto fencer = disk.choose_fellow();
  disk.programs.answers = {exits(0), exits(2)};
  CHECK(disk.fence(*fencer) == 0);
  CHECK(disk.programs.last_helpers == std::vector<std::string>{"/etc/dead.sh"});
}

TEST_CASE("an agent turns the node off, and must say that it is") {
  Disk disk(FencePolicy::agent);
  const auto fencer = disk.choose_fellow();
  disk.programs.answers = {exits(0), exits(2)};
  CHECK(disk.fence(*fencer) == 0);
  REQUIRE(disk.programs.inputs.size() == 2);
  CHECK(disk.programs.paths[0] == "/usr/sbin/fence_lamp");
  CHECK(disk.programs.inputs[0] == "ip=dead-bmc\nlogin=admin\nplug=dead\nport=dead\nnodename=dead\naction=off\n");
  CHECK(disk.programs.inputs[1].ends_with("action=status\n"));

  const std::vector<std::vector<Result<ProgramRun>>> failures{
      {exits(0), exits(0)},  // still on
      {exits(0), exits(1)},  // it cannot tell
      {exits(1)},
      {exits(2)},  // it does not understand its options, and would say so of the status as well
      {fail(ETIMEDOUT, "too long")},
      {fail(EPERM, "refused")},
      {exits(0), fail(EIO, "ended by a signal")},
  };
  for (const auto& failure : failures) {
    disk.programs.answers = {failure.begin(), failure.end()};
    const Time began = disk.clock.now();
    CHECK(disk.fence(*fencer) == EINPROGRESS);
    CHECK(disk.said.contains("corral fence ack"));
    CHECK(disk.programs.answers.empty());
    // Not again and again without a pause.
    if (&failure != &failures.front()) CHECK(disk.clock.now() - began >= kAgentPause);
  }
  disk.programs.answers = {exits(0), exits(2)};
  CHECK(disk.fence(*fencer) == 0);
}

TEST_CASE("an agent turns off no host that may have another disk") {
  using cluster::SameDisk;
  constexpr Member kSelf{NodeId(0), Incarnation(900)};
  constexpr std::uint64_t kOtherDevice = 4711;
  struct Case {
    std::optional<SameDisk> answer;  ///< none: the node does not answer
    std::uint64_t recorded;          ///< device in the dead node's slot; 0: an older program wrote it
    bool was_fellow;                 ///< this node was in a view with it
    const char* said;                ///< empty: it is turned off
  };
  const std::vector<Case> cases{
      {SameDisk::no, 0, false, "corral tune -U random"},
      {SameDisk::no, kOtherDevice, true, "corral tune -U random"},
      {SameDisk::yes, kOtherDevice, false, ""},
      {SameDisk::undisclosed, 0, false, "does not report which disk it uses"},
      {SameDisk::undisclosed, kOtherDevice, false, "corral fence ack"},
      {SameDisk::undisclosed, 0, true, ""},
      {std::nullopt, 0, false, "does not respond"},
      {std::nullopt, kOtherDevice, false, "does not respond"},
      {std::nullopt, kOtherDevice, true, ""},
  };
  for (const Case& one : cases) {
    INFO("case " << &one - cases.data());
    Disk disk(FencePolicy::agent);
    const auto fencer = must(disk.choose());
    must(disk.run(fencer->admit(kSelf)));
    disk.write_slot(kDead, "dead", kHeartbeat, one.recorded);
    if (one.answer) disk.clone_detector.answers["dead"] = *one.answer;
    if (one.was_fellow)
      must(disk.run(fencer->maintain({.members = {fencer->key_of(kDead)}, .others = {}, .certain = {}})));
    const bool turned_off = std::string_view(one.said).empty();
    if (turned_off) disk.programs.answers = {exits(0), exits(2)};
    CHECK(disk.fence(*fencer) == (turned_off ? 0 : EINPROGRESS));
    CHECK(disk.said.contains(one.said));
    CHECK(disk.programs.inputs.size() == (turned_off ? 2 : 0));
    // About the slot that changes on this disk.
    REQUIRE(disk.clone_detector.asked.size() == 1);
    CHECK(disk.clone_detector.asked.front().about == kSelf.node);
    // A person's word counts in every case.
    disk.acknowledge(kDead, kHeartbeat);
    CHECK(disk.fence(*fencer) == 0);
  }
}

TEST_CASE("an agent does not turn off a node that has come back while it was asked for its disk") {
  Disk disk(FencePolicy::agent);
  const auto fencer = disk.choose_fellow();
  must(disk.run(fencer->admit({NodeId(0), Incarnation(900)})));
  disk.clone_detector.written_meanwhile = cluster::Slot{.id = NodeId(6),
                                                        .cluster = disk.header.cluster,
                                                        .state = SlotState::member,
                                                        .incarnation = kDead.incarnation + 1,
                                                        .name = "dead"};
  CHECK(disk.fence(*fencer) == 0);
  CHECK(disk.programs.inputs.empty());
}

TEST_CASE("an agent has the time that it asks for") {
  // As fence_azure_arm of fence-agents 4.12 describes itself.
  constexpr const char* kDescription = R"(<?xml version="1.0" ?>
<resource-agent name="fence_azure_arm" shortdesc="Fence agent for Azure Resource Manager" >
<parameters>
	<parameter name="login_timeout" unique="0" required="0">
		<getopt mixed="--login-timeout=[seconds]" />
		<content type="second" default="5"  />
	</parameter>
	<parameter name="network_fencing" unique="0" required="0">
		<content type="boolean"  />
	</parameter>
	<parameter name="power_timeout" unique="0" required="0">
		<getopt mixed="--power-timeout=[seconds]" />
		<content type="second" default="150"  />
	</parameter>
</parameters>)";
  Disk disk(FencePolicy::agent);
  const auto fencer = disk.choose_fellow();
  disk.programs.description = kDescription;
  disk.programs.answers = {exits(0), exits(2)};
  must(disk.run(fencer->admit({NodeId(0), Incarnation(600)})));
  CHECK(disk.fence(*fencer) == 0);
  CHECK(disk.programs.limits == std::vector<Duration>{215s, 215s});

  CHECK(agent_time("ip=x power_timeout=300 power_wait=4", kDescription) == 369s);
  CHECK(agent_time("power_timeout=300", "") == 360s);
  CHECK(agent_time("power_timeout=soon", "no XML") == 60s);
}

TEST_CASE("an operator's word counts where the agent fails") {
  Disk disk(FencePolicy::agent);
  const auto fencer = disk.choose_fellow();
  disk.programs.answers = {exits(1)};
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  disk.acknowledge(kDead, kHeartbeat);
  CHECK(disk.fence(*fencer) == 0);
}

TEST_CASE("a host without the agent does not become a node") {
  Disk disk(FencePolicy::agent);
  disk.programs.installed = false;
  const auto none = disk.choose();
  REQUIRE_FALSE(none);
  CHECK(none.error().message().contains("fence_lamp"));
}

TEST_CASE("a host without a watchdog does not become a node where watchdogs fence") {
  Disk disk(FencePolicy::watchdog);
  disk.watchdog.present = false;
  CHECK(disk.choose().error().code() == ENODEV);
}

TEST_CASE("a life is fenced by its watchdog when it has been silent for long enough") {
  Disk disk(FencePolicy::watchdog);
  const auto fencer = must(disk.choose());
  const auto timing = cluster::Timing::of(disk.header.settings);
  CHECK(timing.reset_after > timing.lease + timing.watchdog);
  CHECK(disk.fence(*fencer, timing.reset_after - 1ms) == EINPROGRESS);
  CHECK(disk.fence(*fencer, timing.reset_after) == 0);
  // Or by what others know.
  disk.acknowledge(kDead, kHeartbeat);
  CHECK(disk.fence(*fencer, 0ms) == 0);
  disk.write_slot({NodeId(6), Incarnation(600)}, "dead");
  disk.acknowledge(kDead, kHeartbeat - 1);
  CHECK(disk.fence(*fencer, 0ms) == 0);
}

TEST_CASE("where another has the slot of a life its watchdog is waited for from then on") {
  Disk disk(FencePolicy::watchdog);
  const auto fencer = must(disk.choose());
  const auto timing = cluster::Timing::of(disk.header.settings);
  disk.write_slot({kDead.node, Incarnation(600)}, "another");
  const Time begin = disk.clock.now();
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  disk.clock.advance_to(begin + timing.reset_after - 1ms);
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  // It was seen again meanwhile.
  CHECK(disk.fence(*fencer, 10ms) == EINPROGRESS);
  disk.clock.advance_to(begin + timing.reset_after);
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  disk.clock.advance_to(begin + 2 * timing.reset_after);
  CHECK(disk.fence(*fencer) == 0);
}

TEST_CASE("options may say themselves what names the node") {
  CHECK(agent_input("plug=slot-{node} x={node}{node}", "status", "a") ==
        "plug=slot-a\nx=aa\nport=a\nnodename=a\naction=status\n");
  CHECK(agent_input("", "off", "a") == "plug=a\nport=a\nnodename=a\naction=off\n");
}

TEST_CASE("an operator's word is taken only about a node that is silent") {
  Disk disk(FencePolicy::manual);
  Random random(1);
  DiskFencing by_hand = must(disk.run(DiskFencing::open_at(disk.executor, disk.area, {}, random, Logger(disk.log))));
  CHECK(disk.run(by_hand.find_dead("nobody")).error().code() == ENOENT);
  const cluster::ObservedNode dead = must(disk.run(by_hand.find_dead("dead")));
  CHECK(dead.slot.member() == kDead);
  CHECK(dead.waits_for_operator());
  // It beats once more before the word is written.
  disk.write_slot(kDead, "dead", kHeartbeat + 1);
  CHECK(disk.run(by_hand.acknowledge(dead)).error().code() == EBUSY);
  must(disk.run(by_hand.acknowledge(must(disk.run(by_hand.find_dead("dead"))))));
  CHECK(disk.fence(*must(disk.choose())) == 0);
  CHECK(disk.run(by_hand.find_dead("dead")).error().code() == EALREADY);
  // One that lives.
  Scope scope(disk.executor);
  auto beat = [](Disk& on) -> Task<void> {
    for (std::uint64_t heartbeat = 100; heartbeat < 120; ++heartbeat) {
      must(co_await on.area.write_slot({.id = kDead.node,
                                        .cluster = on.header.cluster,
                                        .state = SlotState::member,
                                        .incarnation = kDead.incarnation,
                                        .key = fencing_key(on.header.cluster, kDead, FencingWay::manual),
                                        .heartbeat = heartbeat,
                                        .name = "dead"}));
      co_await on.executor.sleep_for(500ms);
    }
  };
  scope.spawn(beat(disk));
  const auto living = disk.run(by_hand.find_dead("dead"));
  REQUIRE_FALSE(living);
  CHECK(living.error().code() == EBUSY);
  disk.clock.run_until_idle(disk.executor);
}

TEST_CASE("nodes are expelled and let in again by their names") {
  Disk disk(FencePolicy::manual);
  Random random(1);
  DiskFencing by_hand = must(disk.run(DiskFencing::open_at(disk.executor, disk.area, {}, random, Logger(disk.log))));
  const auto expelled = [&] { return must(disk.run(disk.area.read_header())).expelled; };
  must(disk.run(by_hand.expel("one")));
  must(disk.run(by_hand.expel("two")));
  must(disk.run(by_hand.expel("one")));
  CHECK(expelled() == std::vector<std::string>{"one", "two"});
  CHECK(disk.run(by_hand.let_in("three")).error().code() == ENOENT);
  must(disk.run(by_hand.let_in("one")));
  CHECK(expelled() == std::vector<std::string>{"two"});
  Result<> more;
  for (int i = 0; i < 100 && more; ++i)
    more = disk.run(by_hand.expel(fmt::format("{}-{:050}", "node", i)));
  REQUIRE_FALSE(more);
  CHECK(more.error().code() == ENOSPC);
}

TEST_CASE("where the slot tells no name any more the message says what is left to do") {
  for (const FencePolicy policy : {FencePolicy::manual, FencePolicy::agent}) {
    Disk disk(policy);
    const auto fencer = disk.choose_fellow();
    disk.write_slot({kDead.node, kDead.incarnation + 1}, "another");
    CHECK(disk.fence(*fencer) == EINPROGRESS);
    CHECK(disk.said.contains("its slot no longer holds its name: power off its host"));
    CHECK(disk.said.contains("waiting for an operator, but its slot") == (policy == FencePolicy::manual));
  }
}

TEST_CASE("options that are too long with a node's name in them are told, not cut off") {
  Disk disk(FencePolicy::agent);
  disk.write_slot(kDead, std::string(64, 'n'));
  disk.header.settings.fence_agent_options.clear();
  for (int i = 0; i < 80; ++i)
    disk.header.settings.fence_agent_options += fmt::format("o{}={{node}} ", i);
  const auto fencer = disk.choose_fellow();
  CHECK(disk.fence(*fencer) == EINPROGRESS);
  CHECK(disk.said.contains("fence-agent-options are too long with the name nnn"));
  CHECK(disk.said.contains("n in them"));
  CHECK(disk.programs.inputs.empty());
}
