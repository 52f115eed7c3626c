// One node's file locks against a reference that examines everything after each change, and their cost at the limits.
#include <ctime>
#include <list>

#include "base/random.h"
#include "base/sanitizers.h"
#include "dlm/engine.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"

using namespace corral;
using namespace corral::dlm;

namespace {

const Member kOnlyNode{NodeId(0), Incarnation(1)};
using Endings = std::vector<std::pair<std::uint64_t, int>>;  // operation, error

HeldRange lock_of(std::uint64_t id, RangeMode mode, Range bytes, RangeOwnerKind kind = RangeOwnerKind::record) {
  return {{kOnlyNode, kind, id}, 1, mode, bytes};
}

/// An engine that masters one file.
struct OneFile {
  OneFile() {
    change_view();
    REQUIRE(engine.lock(name, Mode::concurrent_write, {}).has_value());
  }
  void change_view() {
    engine.enter_view({engine.view().number + 1, {kOnlyNode}, {}});
    settle();
  }
  std::uint64_t ask(const HeldRange& wanted, RangeAction action = RangeAction::set_or_wait) {
    const std::uint64_t operation = engine.begin_range(name, action, wanted);
    settle();
    return operation;
  }
  void cancel(std::uint64_t operation) {
    engine.cancel_range(operation);
    settle();
  }
  void settle() {
    while (engine.has_actions()) {
      for (const Action& action : engine.take_actions()) {
        if (const auto* done = std::get_if<RangeCompleteAction>(&action))
          ended.emplace_back(done->operation, done->outcome.error);
        if (std::holds_alternative<PausedAction>(action)) engine.continue_recovery();
        const auto* waits = std::get_if<RangeWaitsAction>(&action);
        if (waits != nullptr && !engine.find_range_deadlock(waits->operation).empty())
          engine.end_range_deadlock(waits->operation);
      }
    }
  }

  ManualClock clock;
  Engine engine{kOnlyNode, clock, Limits{}};
  ResourceName name{LockspaceId(2), "file"};
  Endings ended;
};

/// A mode for each owner and byte, and a list of waiters that is searched from its start after each grant.
struct PlainLocks {
  static constexpr std::uint64_t kOwners = 8;
  static constexpr std::uint64_t kLength = 24;

  bool excludes(std::uint64_t holder, const HeldRange& wanted) const {
    if (holder == wanted.owner.id || wanted.mode == RangeMode::unlocked) return false;
    const RangeMode least = wanted.mode == RangeMode::write ? RangeMode::read : RangeMode::write;
    return std::ranges::any_of(bytes_of(holder, wanted.range), [&](RangeMode mode) { return mode >= least; });
  }
  std::span<const RangeMode> bytes_of(std::uint64_t holder, Range range) const {
    return std::span(modes[holder]).subspan(range.first, range.last - range.first + 1);
  }
  void set(const HeldRange& wanted, RangeMode mode) {
    for (std::uint64_t byte = wanted.range.first; byte <= wanted.range.last; ++byte)
      modes[wanted.owner.id][byte] = mode;
  }
  bool grant(std::uint64_t operation, const HeldRange& wanted) {
    for (std::uint64_t holder = 0; holder < kOwners; ++holder)
      if (excludes(holder, wanted)) return false;
    set(wanted, wanted.mode);
    ended.emplace_back(operation, 0);
    return true;
  }
  void grant_waiting() {
    for (auto at = waiting.begin(); at != waiting.end();) {
      if (grant(at->first, at->second)) {
        waiting.erase(at);
        at = waiting.begin();
      } else {
        ++at;
      }
    }
  }
  bool leads_to(const HeldRange& wanted, std::uint64_t goal, std::set<std::uint64_t>& seen) const {
    for (std::uint64_t holder = 0; holder < kOwners; ++holder) {
      if (!excludes(holder, wanted) || !seen.insert(holder).second) continue;
      if (holder == goal) return true;
      for (const auto& [operation, other] : waiting)
        if (other.owner.id == holder && leads_to(other, goal, seen)) return true;
    }
    return false;
  }
  void ask(std::uint64_t operation, const HeldRange& wanted, bool waits) {
    const bool is_flock = wanted.owner.kind == RangeOwnerKind::flock;
    if (is_flock && modes[wanted.owner.id][0] != wanted.mode) {
      set(wanted, RangeMode::unlocked);
      grant_waiting();
    }
    std::set<std::uint64_t> seen;
    if (grant(operation, wanted))
      grant_waiting();
    else if (!waits)
      ended.emplace_back(operation, EAGAIN);
    else if (!is_flock && leads_to(wanted, wanted.owner.id, seen))
      ended.emplace_back(operation, EDEADLK);
    else
      waiting.emplace_back(operation, wanted);
  }

  std::array<std::array<RangeMode, kLength>, kOwners> modes{};
  std::list<std::pair<std::uint64_t, HeldRange>> waiting;
  Endings ended;
};

/// Each story takes about a second, and minutes to days if it is quadratic.
class CpuLimit {
 public:
  void check() const { REQUIRE(std::clock() - start_ < 30 * CLOCKS_PER_SEC); }

 private:
  std::clock_t start_ = std::clock();
};

constexpr std::uint64_t kMostRanges = Limits{}.ranges_per_file / (CORRAL_SANITIZED ? 8 : 1);
constexpr std::uint64_t kHalfOfLimit = kMostRanges / 2 - 1;

}  // namespace

TEST_CASE("file locks are granted, refused and found deadlocked in the order of a plain reference") {
  std::map<int, int> errors;
  for (std::uint64_t seed = 1; seed <= 120; ++seed) {
    Random random(seed);
    OneFile file;
    PlainLocks plain;
    const auto kind = seed % 6 == 0 ? RangeOwnerKind::flock : RangeOwnerKind::record;
    const std::uint64_t owners = random.between(2, PlainLocks::kOwners);
    const std::uint64_t longest = random.between(1, PlainLocks::kLength);
    for (int step = 0; step < 400; ++step) {
      if (!plain.waiting.empty() && random.chance(1, 20)) {
        const auto victim = std::next(plain.waiting.begin(), static_cast<long>(random.below(plain.waiting.size())));
        file.cancel(victim->first);
        plain.ended.emplace_back(victim->first, EINTR);
        plain.waiting.erase(victim);
      }
      const std::uint64_t first = random.below(PlainLocks::kLength);
      Range bytes{first, std::min(first + random.below(longest), PlainLocks::kLength - 1)};
      if (kind == RangeOwnerKind::flock || random.chance(1, 10)) bytes = {0, PlainLocks::kLength - 1};
      const HeldRange wanted = lock_of(random.below(owners), static_cast<RangeMode>(random.below(3)), bytes, kind);
      const bool waits = random.chance(9, 10);
      plain.ask(file.ask(wanted, waits ? RangeAction::set_or_wait : RangeAction::set), wanted, waits);
      INFO("seed " << seed << " step " << step);
      for (const auto& [operation, error] : plain.ended)
        ++errors[error];
      REQUIRE(std::exchange(file.ended, {}) == std::exchange(plain.ended, {}));
    }
  }
  for (const int error : {0, EAGAIN, EINTR, EDEADLK})
    CHECK(errors[error] > 100);
}

TEST_CASE("a full queue of shared and exclusive requests survives a view change, and drains in linear time") {
  const CpuLimit limit;
  OneFile file;
  const auto kind = GENERATE(RangeOwnerKind::flock, RangeOwnerKind::record);
  std::map<std::uint64_t, HeldRange> asked;
  for (std::uint64_t id = 0; id < 2 * kHalfOfLimit; ++id) {
    const Range bytes = kind == RangeOwnerKind::flock ? kWholeFile : Range{id, 1'000'000 + id};
    const HeldRange wanted = lock_of(id, id % 2 == 0 ? RangeMode::write : RangeMode::read, bytes, kind);
    asked.emplace(file.ask(wanted), wanted);
  }
  file.change_view();
  REQUIRE(file.ended.size() == 1);
  for (std::size_t next = 0; next < file.ended.size(); ++next) {
    auto granted = asked.extract(file.ended[next].first);
    if (granted.empty() || file.ended[next].second != 0) continue;
    granted.mapped().mode = RangeMode::unlocked;
    file.ask(granted.mapped());
    if (next % 64 == 0) limit.check();
  }
  CHECK(asked.empty());
  CHECK(!file.engine.range_in_use(file.name));
}

TEST_CASE("many holders leave one by one before many waiters, which are dumped and cancelled in linear time") {
  const CpuLimit limit;
  OneFile file;
  // Either the holders or the waiters want one byte each, and the others want the whole file.
  const bool small_holders = GENERATE(true, false);
  const auto bytes = [](bool small, std::uint64_t id) { return small ? Range{id, id} : kWholeFile; };
  std::vector<std::uint64_t> waiters;
  for (std::uint64_t id = 0; id < kHalfOfLimit; ++id)
    file.ask(lock_of(id, RangeMode::read, bytes(small_holders, id)));
  for (std::uint64_t id = 0; id < kHalfOfLimit; ++id) {
    waiters.push_back(file.ask(lock_of(kHalfOfLimit + id, RangeMode::write, bytes(!small_holders, id))));
    if (id % 64 == 0) limit.check();
  }
  CHECK(file.engine.dump(DumpScope::waited_for).resources.at(0).ranges.back().waits_for.size() == 1);
  for (std::uint64_t id = 1; id < kHalfOfLimit; ++id) {
    file.ask(lock_of(id, RangeMode::unlocked, kWholeFile));
    if (id % 64 == 0) limit.check();
  }
  file.ended.clear();
  for (; !waiters.empty(); waiters.pop_back())
    file.cancel(waiters.back());
  limit.check();
  CHECK(std::ranges::count(file.ended, EINTR, &Endings::value_type::second) == kHalfOfLimit);
}

TEST_CASE("a search for a deadlock visits each range and waiter only once") {
  const CpuLimit limit;
  OneFile file;
  // A third of the owners hold byte 1 and wait for byte 2, which another third holds. One of those waits for byte 0.
  constexpr std::uint64_t kThird = kMostRanges / 3 - 2;
  constexpr std::uint64_t kLast = 2 * kThird;
  for (std::uint64_t id = 0; id < kThird; ++id) {
    file.ask(lock_of(kThird + id, RangeMode::read, {2, 2}));
    file.ask(lock_of(id, RangeMode::write, {2, 2}));
  }
  for (std::uint64_t id = 0; id < kThird; ++id)
    file.ask(lock_of(id, RangeMode::read, {1, 1}));
  file.ask(lock_of(kLast, RangeMode::write, {0, 0}));
  file.ask(lock_of(kLast - 1, RangeMode::write, {0, 0}));
  for (int round = 0; round < 10; ++round) {
    file.ended.clear();
    const std::uint64_t closing = file.ask(lock_of(kLast, RangeMode::write, {1, 1}));
    REQUIRE(file.ended == Endings{{closing, EDEADLK}});
    limit.check();
  }
}
