// Glocks of inodes that lie side by side, on several nodes: which nodes have them, whether a node grants them to itself
// or has them from the lock manager. CORRAL_SEED replays one seed, CORRAL_SEEDS says how many are tried.
#include <cstdlib>

#include "base/sanitizers.h"
#include "fs/node/dlm_lock_space.h"
#include "test/dlm/sim/lock_model.h"
#include "test/dlm/sim/support.h"
#include "test/support/environment.h"

using namespace corral;
using namespace corral::dlm::test;
using namespace std::chrono_literals;

namespace {

class AlwaysCertain final : public Lease {
  bool certain() const override { return true; }
  bool was_certain() const override { return true; }
  Task<bool> wait_until_certain() override { co_return true; }
};

/// A node's glocks, and their client, which is told that other nodes want them.
struct Space final : LockClient {
  Space(Cluster& cluster, Node& node)
      : member(node.member),
        glocks(cluster.executor, node.manager, lease, Logger(cluster.log)),
        users(cluster.executor) {
    glocks.set_client(this);
  }
  void wait_no_more() override {}
  bool is_at_work(GlockName name) const override { return at_work.contains(name); }
  bool reads_widely() const override { return walks; }
  void blocked(GlockName name, GlockMode wanted) override {
    wishes[name] = std::max(wishes[name], wanted);
    if (const auto listener = listeners.find(name); listener != listeners.end()) listener->second->notify_all();
  }
  Member member;
  AlwaysCertain lease;
  DlmLockSpace glocks;
  std::map<GlockName, GlockMode> wishes;
  std::set<GlockName> at_work;
  bool walks = false;
  std::map<GlockName, Signal*> listeners;
  Scope users;
};

/// Runs one change to its end.
Task<void> change_into(Space& space, GlockName name, GlockMode held, GlockMode wanted, LockHow how,
                       std::optional<LockOutcome>& outcome) {
  outcome = (co_await space.glocks.change(name, held, wanted, how, {})).outcome;
}
LockOutcome change(Cluster& cluster, Space& space, GlockName name, GlockMode held, GlockMode wanted,
                   LockHow how = LockHow::wait) {
  std::optional<LockOutcome> outcome;
  Scope scope(cluster.executor);
  scope.spawn(change_into(space, name, held, wanted, how, outcome));
  REQUIRE(cluster.run_until([&] { return outcome.has_value(); }));
  return *outcome;
}

class FamilyRun {
 public:
  explicit FamilyRun(std::uint64_t seed)
      : random_(seed), nodes_(static_cast<std::uint32_t>(random_.between(2, 4))), cluster_(seed), model_(kGlocks) {
    cluster_.family_of = glock_family;
    if (random_.chance(2, 3)) cluster_.limits.recovery_slice = random_.between(1, 8);
    for (std::uint32_t number = 0; number < nodes_; ++number)
      start(number);
    new_view();
  }

  void play() {
    for (int round = 0; round < 40 && model_.failures.empty(); ++round) {
      cluster_.run_for(std::chrono::microseconds(random_.between(1000, 60'000)));
      disturb();
    }
    stopping_ = true;
    cluster_.run_for(kLongestDelay);  // a view that tells of a death comes before the news of its recovery
    while (!cluster_.unrecovered.empty())
      recover(cluster_.unrecovered.front());
    if (cluster_.run_until([this] { return working_.empty(); }, cluster_.clock.now() + 60s)) return;
    model_.failures.push_back("a request waits for ever");
    for (const auto& [id, node] : cluster_.nodes())
      model_.failures.push_back(node->manager.dump().text());
  }

  std::string report() const {
    std::string report;
    for (const auto* lines : {&model_.failures, &cluster_.log.lines}) {
      for (const std::string& line : *lines)
        report += line + "\n";
    }
    return report;
  }
  std::uint64_t grants() const { return model_.grants; }
  /// Changes that cost the lock manager nothing.
  std::uint64_t free_changes() const { return free_changes_; }

 private:
  static constexpr int kGlocks = 24;
  static constexpr std::chrono::microseconds kLongestDelay = 5ms;

  /// Of three families, inodes and iopens.
  static GlockName name_of(int glock) {
    return {glock % 2 == 0 ? GlockType::inode : GlockType::iopen,
            static_cast<std::uint64_t>(glock % 3 * 256 + glock / 2)};
  }

  void start(std::uint32_t number) {
    Node& node = cluster_.start(number);
    Space& space = *spaces_.emplace(number, std::make_unique<Space>(cluster_, node)).first->second;
    space.walks = random_.chance(1, 2);
    // Not all nodes use all of them.
    for (int glock = 0; glock < kGlocks; ++glock) {
      if (random_.chance(1, 3)) space.users.spawn(use(*this, space, glock, random_.split()));
    }
  }

  static Task<void> use(FamilyRun& run, Space& space, int glock, Random random) {
    const GlockName name = name_of(glock);
    const User user{space.member, glock};
    Signal wanted_elsewhere(run.cluster_.executor);
    space.listeners[name] = &wanted_elsewhere;
    run.working_.insert(user);
    GlockMode held = GlockMode::unlocked;
    while (!run.stopping_ || held != GlockMode::unlocked) {
      const GlockMode wanted = run.stopping_ ? GlockMode::unlocked : next_mode(held, space.wishes[name], random);
      if (wanted != held) {
        if (wanted == GlockMode::unlocked) space.wishes[name] = GlockMode::unlocked;
        held = co_await change_once(run, space, glock, held, wanted, random);
      }
      const bool asked = !run.stopping_ && !compatible(held, space.wishes[name]);
      const auto pause = std::chrono::microseconds(random.between(0, asked ? 100 : 20'000));
      co_await wanted_elsewhere.wait_until(run.cluster_.clock.now() + pause);
    }
    space.listeners.erase(name);
    run.working_.erase(user);
  }

  static GlockMode next_mode(GlockMode held, GlockMode wish, Random& random) {
    if (!compatible(held, wish)) return GlockMode::unlocked;
    if (held != GlockMode::unlocked) return random.chance(1, 2) ? GlockMode::exclusive : GlockMode::unlocked;
    return static_cast<GlockMode>(random.between(1, 3));
  }

  static Task<GlockMode> change_once(FamilyRun& run, Space& space, int glock, GlockMode held, GlockMode wanted,
                                     Random& random) {
    const User user{space.member, glock};
    const bool down = covers(held, wanted);
    const LockHow attempt = random.chance(1, 2) ? LockHow::attempt : LockHow::attempt_unnoticed;
    const LockHow how = down || random.chance(2, 3) ? LockHow::wait : attempt;
    if (wanted == GlockMode::unlocked) {
      run.model_.relies_on(glock, user, std::nullopt);
    } else if (held != GlockMode::unlocked) {
      run.model_.relies_on(glock, user, dlm::meet(dlm_mode(held), dlm_mode(wanted)));
    }
    dlm::LockManager& manager = run.cluster_.node(space.member.node.value).manager;
    const auto asked_before = manager.counters().local_operations + manager.counters().remote_operations;
    const auto [outcome, value] = co_await space.glocks.change(name_of(glock), held, wanted, how, {});
    const auto asked = manager.counters().local_operations + manager.counters().remote_operations;
    if (asked == asked_before) ++run.free_changes_;
    if (outcome == LockOutcome::withdrawn) run.model_.failures.push_back("a glock was withdrawn");
    if (outcome != LockOutcome::granted) co_return held;
    if (wanted != GlockMode::unlocked) run.model_.granted(glock, user, dlm_mode(wanted));
    co_return wanted;
  }

  void disturb() {
    const auto number = static_cast<std::uint32_t>(random_.below(nodes_));
    const bool lives = cluster_.find(number) != nullptr;
    const bool replayed =
        std::ranges::none_of(cluster_.unrecovered, [&](Member dead) { return dead.node.value == number; });
    if (lives) look_ahead(spaces_.at(number)->glocks);
    if (!cluster_.unrecovered.empty() && random_.chance(1, 2)) return recover(cluster_.unrecovered.front());
    if (!random_.chance(1, 4)) return;
    if (lives && cluster_.nodes().size() > 1) {
      kill(number);
    } else if (!lives && replayed) {
      start(number);
    }
    new_view();
  }

  void look_ahead(DlmLockSpace& glocks) {
    glocks.set_spare(name_of(static_cast<int>(random_.below(kGlocks))).number, random_.chance(1, 2));
    for (auto rounds = random_.below(20); rounds != 0; --rounds)
      glocks.tidy();
  }

  void kill(std::uint32_t number) {
    const Member member = cluster_.node(number).member;
    spaces_.erase(number);
    cluster_.kill(number);
    std::erase_if(working_, [&](const User& user) { return user.node == member; });
    model_.ended(member, false);
  }

  void recover(Member dead) {
    model_.recovered(dead);
    cluster_.announce_recovered(dead, [this] { return delay(); });
  }

  void new_view() {
    cluster_.announce(cluster_.next_view(), [this] { return delay(); });
  }
  Duration delay() { return std::chrono::microseconds(random_.between(0, kLongestDelay.count())); }

  Random random_;
  std::uint32_t nodes_;
  Cluster cluster_;
  LockModel model_;
  std::set<User> working_;
  bool stopping_ = false;
  std::uint64_t free_changes_ = 0;
  std::map<std::uint32_t, std::unique_ptr<Space>> spaces_;
};

}  // namespace

TEST_CASE("a node that has a family of glocks for itself asks the lock manager once") {
  Cluster cluster(1);
  cluster.family_of = glock_family;
  cluster.start_all(2);
  Space here(cluster, cluster.node(0));
  Space there(cluster, cluster.node(1));
  const GlockName changed{GlockType::inode, 0x805c};
  const GlockName read{GlockType::iopen, 0x80ff};
  CHECK(change(cluster, here, changed, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
  const auto messages = cluster.messages();
  CHECK(change(cluster, here, read, GlockMode::unlocked, GlockMode::shared) == LockOutcome::granted);
  CHECK(cluster.node(0).manager.locks() == 1);
  CHECK(cluster.messages() == messages);

  // Another node comes: it gets what is free. It does not get what the first one has, but that one is told of the wish.
  CHECK(change(cluster, there, read, GlockMode::unlocked, GlockMode::shared) == LockOutcome::granted);
  CHECK(cluster.node(0).manager.locks() == 3);
  CHECK(change(cluster, there, changed, GlockMode::unlocked, GlockMode::shared, LockHow::attempt) ==
        LockOutcome::denied);
  cluster.run_for(10ms);
  CHECK(here.wishes[changed] == GlockMode::shared);
  CHECK(here.wishes[read] == GlockMode::unlocked);

  // Alone again.
  CHECK(change(cluster, there, read, GlockMode::shared, GlockMode::unlocked) == LockOutcome::granted);
  CHECK(change(cluster, here, read, GlockMode::shared, GlockMode::unlocked) == LockOutcome::granted);
  CHECK(change(cluster, here, changed, GlockMode::exclusive, GlockMode::unlocked) == LockOutcome::granted);
  cluster.run_for(10ms);
  CHECK(cluster.node(0).manager.locks() == 0);
  CHECK(change(cluster, there, read, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
  CHECK(change(cluster, there, changed, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
  CHECK(cluster.node(1).manager.locks() == 1);
}

/// Comes down with every glock as soon as others want it.
Task<void> yield_when_asked(Space& space, GlockName name, Signal& wanted) {
  while (compatible(GlockMode::exclusive, space.wishes[name]))
    co_await wanted.wait();
  const GlockMode left = space.wishes[name] == GlockMode::shared ? GlockMode::shared : GlockMode::unlocked;
  co_await space.glocks.change(name, GlockMode::exclusive, left, LockHow::wait, {});
}

TEST_CASE("a node that reads what another one has changed gets neighbouring glocks together") {
  constexpr std::uint64_t kFirst = 0x8000;
  constexpr std::size_t kFiles = 100;
  Cluster cluster(3);
  cluster.family_of = glock_family;
  cluster.start_all(2);
  Signal wanted(cluster.executor);
  Space maker(cluster, cluster.node(0));
  Space reader(cluster, cluster.node(1));
  for (std::uint64_t file = 0; file < kFiles; ++file) {
    const GlockName name{GlockType::inode, kFirst + file};
    CHECK(change(cluster, maker, name, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
    maker.listeners[name] = &wanted;
    maker.users.spawn(yield_when_asked(maker, name, wanted));
  }
  const GlockName first{GlockType::inode, kFirst};
  const GlockName last{GlockType::inode, kFirst + kFiles - 1};
  const bool at_work = GENERATE(false, true);
  if (at_work) maker.at_work.insert(last);
  CHECK(change(cluster, reader, first, GlockMode::unlocked, GlockMode::shared, LockHow::attempt_unnoticed) ==
        LockOutcome::denied);
  CHECK(maker.wishes[first] == GlockMode::unlocked);
  reader.walks = true;
  CHECK(change(cluster, reader, first, GlockMode::unlocked, GlockMode::shared) == LockOutcome::granted);
  const auto messages = cluster.messages();
  for (std::uint64_t file = 1; file + 1 < kFiles; ++file) {
    const GlockName name{GlockType::inode, kFirst + file};
    CHECK(change(cluster, reader, name, GlockMode::unlocked, GlockMode::shared) == LockOutcome::granted);
  }
  if (at_work) {
    CHECK(cluster.messages() > messages + kFiles / 2);
    CHECK(maker.wishes[last] == GlockMode::unlocked);
    return;
  }
  CHECK(cluster.messages() == messages);
  CHECK(cluster.node(0).manager.locks() + cluster.node(1).manager.locks() == 2);

  // Either may change something again, when the other one has given that up.
  CHECK(change(cluster, maker, last, GlockMode::shared, GlockMode::exclusive) == LockOutcome::granted);
  CHECK(change(cluster, reader, last, GlockMode::unlocked, GlockMode::shared, LockHow::attempt) == LockOutcome::denied);
  CHECK(change(cluster, maker, first, GlockMode::shared, GlockMode::exclusive, LockHow::attempt) ==
        LockOutcome::denied);
  cluster.run_for(10ms);
  CHECK(reader.wishes[first] == GlockMode::exclusive);
  CHECK(change(cluster, reader, first, GlockMode::shared, GlockMode::unlocked) == LockOutcome::granted);
  CHECK(change(cluster, maker, first, GlockMode::shared, GlockMode::exclusive) == LockOutcome::granted);
}

TEST_CASE("a writer gets its family back when the visitor has left") {
  Cluster cluster(1);
  cluster.family_of = glock_family;
  cluster.start_all(2);
  Space writer(cluster, cluster.node(0));
  Space visitor(cluster, cluster.node(1));
  const GlockName changed{GlockType::inode, 0x805c};
  const GlockName read{GlockType::inode, 0x805d};
  const auto let_time_pass = [&] {
    for (int round = 0; round < 32; ++round) {
      writer.glocks.tidy();
      cluster.run_for(10ms);
    }
  };
  CHECK(change(cluster, writer, changed, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
  CHECK(change(cluster, visitor, read, GlockMode::unlocked, GlockMode::shared) == LockOutcome::granted);
  let_time_pass();
  CHECK_FALSE(writer.glocks.unshared(changed));
  CHECK(change(cluster, visitor, read, GlockMode::shared, GlockMode::unlocked) == LockOutcome::granted);
  let_time_pass();
  CHECK(writer.glocks.unshared(changed));
  CHECK(cluster.node(0).manager.locks() == 1);
  CHECK(change(cluster, visitor, changed, GlockMode::unlocked, GlockMode::shared, LockHow::attempt) ==
        LockOutcome::denied);
}

TEST_CASE("a spare family is held without glocks, until another node asks for it") {
  Cluster cluster(1);
  cluster.family_of = glock_family;
  cluster.start_all(2);
  Space here(cluster, cluster.node(0));
  Space there(cluster, cluster.node(1));
  const GlockName name{GlockType::inode, 0x805c};
  here.glocks.set_spare(name.number, true);
  cluster.run_for(10ms);
  CHECK(here.glocks.unshared(name));
  CHECK(change(cluster, there, name, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
  cluster.run_for(10ms);
  CHECK(cluster.node(0).manager.locks() == 0);

  // A spare takes nothing from another node.
  here.glocks.set_spare(name.number, true);
  cluster.run_for(10ms);
  CHECK(cluster.node(0).manager.locks() == 0);
  CHECK(there.wishes.empty());
}

TEST_CASE("what a node had granted to itself no other gets before its journal was replayed") {
  Cluster cluster(2);
  cluster.family_of = glock_family;
  cluster.start_all(3);
  Space here(cluster, cluster.node(0));
  const GlockName name{GlockType::inode, 0x805c};
  const GlockName neighbour{GlockType::inode, 0x805d};
  {
    Space lost(cluster, cluster.node(1));
    CHECK(change(cluster, lost, name, GlockMode::unlocked, GlockMode::exclusive) == LockOutcome::granted);
  }
  const Member dead = cluster.node(1).member;
  cluster.kill(1);
  cluster.change_view();
  std::optional<LockOutcome> outcome;
  Scope scope(cluster.executor);
  scope.spawn(change_into(here, name, GlockMode::unlocked, GlockMode::shared, LockHow::wait, outcome));
  cluster.run_for(1s);
  CHECK(!outcome);
  cluster.announce_recovered(dead);
  CHECK(cluster.run_until([&] { return outcome == LockOutcome::granted; }));
  CHECK(change(cluster, here, neighbour, GlockMode::unlocked, GlockMode::shared) == LockOutcome::granted);
}

TEST_CASE("random changes of neighbouring glocks agree with the model") {
  const std::uint64_t first = corral::test::number_from_environment("CORRAL_SEED", 1);
  const bool only_one = std::getenv("CORRAL_SEED") != nullptr;
  const std::uint64_t count =
      only_one ? 1 : corral::test::number_from_environment("CORRAL_SEEDS", CORRAL_SANITIZED ? 50 : 200);
  std::uint64_t grants = 0;
  std::uint64_t free_changes = 0;
  for (std::uint64_t seed = first; seed < first + count; ++seed) {
    FamilyRun run(seed);
    run.play();
    INFO("replay with CORRAL_SEED=" << seed << "\n" << run.report());
    REQUIRE(run.report().empty());
    grants += run.grants();
    free_changes += run.free_changes();
  }
  // The runs did what they are for.
  if (count >= 100) {
    CHECK(grants > 100 * count);
    CHECK(free_changes > 10 * count);
  }
}
