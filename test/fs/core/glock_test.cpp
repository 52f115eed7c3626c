// The node's side of a glock, on a lock space that answers when the test says so.
#include "fs/core/locks/glock.h"

#include "journal/block_cache.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/memory_device.h"

using namespace corral;
using namespace std::chrono_literals;

namespace {
constexpr GlockName kName{GlockType::inode, 7};

/// Lets every change of a lock wait until allow() has been called for the mode that is asked for.
class SlowLockSpace final : public LockSpace {
 public:
  explicit SlowLockSpace(Executor& executor) : changed_(executor) {}
  void allow(GlockMode mode) {
    allowed_.push_back(mode);
    changed_.notify_all();
  }

  GlockMode standing_mode() const override { return GlockMode::unlocked; }
  void set_client(LockClient*) override {}
  Task<LockAnswer> change(GlockName, GlockMode, GlockMode wanted, LockHow, LockValue value) override {
    while (std::ranges::find(allowed_, wanted) == allowed_.end())
      co_await changed_.wait();
    allowed_.erase(std::ranges::find(allowed_, wanted));
    co_return LockAnswer{LockOutcome::granted, value};
  }
  void cancel(GlockName) override {}
  bool certain() const override { return true; }
  Task<bool> wait_until_certain() override { co_return true; }
  Task<void> leave() override { co_return; }

 private:
  std::vector<GlockMode> allowed_;
  Signal changed_;
};

class IdleKeeper final : public GlockKeeper {
 public:
  Task<Result<>> write_blocks(Glock&) override { co_return Result<>{}; }
  Task<Result<>> write_inode(Glock&) override { co_return Result<>{}; }
  Task<Result<>> write_everything(Glock&) override { co_return Result<>{}; }
  Task<Result<>> write_statfs(Glock&) override { co_return Result<>{}; }
  Task<void> invalidate_inode(GlockName) override { co_return; }
  Task<void> invalidate_group(GlockName) override { co_return; }
  void iopen_wanted(GlockName) override {}
  void thaw_wanted(GlockName) override {}
  void glock_failed(const Error& error) override { FAIL(error.describe()); }
};

struct Node {
  ManualClock clock;
  Executor executor{clock};
  MemoryDevice device{executor, 1 << 20};
  BlockCache cache{executor, device, ondisk::Geometry(4096), 1 << 20};
  SlowLockSpace locks{executor};
  IdleKeeper keeper;
  GlockTable table{executor, &locks};
  Scope tasks{executor};

  Node() { table.set_keeper(&keeper, &cache); }
  void settle() { clock.run_until_idle(executor); }
  void pass(Duration time) {
    clock.advance_to(clock.now() + time);
    executor.fire_timers();
    while (executor.run_ready() > 0) {
    }
  }
};

Task<void> hold_once(GlockRef glock, int& had) {
  auto holder = co_await glock->acquire(GlockMode::exclusive);
  if (holder) ++had;
}

Task<void> look_at_once(GlockRef glock, int& had) {
  auto holder = co_await glock->acquire(GlockMode::shared);
  if (holder) ++had;
}

Task<void> attempt_once(GlockRef glock, std::optional<bool>& had) {
  auto holder = co_await glock->attempt(GlockMode::exclusive);
  had = holder && holder->has_value();
}
}  // namespace

TEST_CASE("an attempt at a glock does not wait for other nodes when another holder begins to") {
  Node node;
  int had = 0;
  std::optional<bool> attempted;
  GlockRef glock = node.table.get(kName.type, kName.number);
  node.tasks.spawn(hold_once(glock, had));
  node.locks.allow(GlockMode::exclusive);
  node.settle();
  REQUIRE(had == 1);

  // Another node wants it: it is on its way down when it is attempted, and asked for by a third.
  node.table.blocked(kName, GlockMode::exclusive);
  node.settle();
  node.tasks.spawn(attempt_once(glock, attempted));
  node.settle();
  REQUIRE_FALSE(attempted.has_value());
  node.tasks.spawn(hold_once(glock, had));
  node.settle();
  node.locks.allow(GlockMode::unlocked);
  node.settle();
  // The other node has it now, and perhaps waits for what the attempt's caller holds.
  CHECK(attempted == false);
  CHECK(had == 1);

  node.locks.allow(GlockMode::exclusive);
  node.settle();
  CHECK(had == 2);
  node.table.blocked(kName, GlockMode::exclusive);
  node.locks.allow(GlockMode::unlocked);
  node.settle();
}

TEST_CASE("a node that looks at something before changing it is given it once, and keeps it until the change") {
  const GlockMode others_want = GENERATE(GlockMode::exclusive, GlockMode::shared);
  Node node;
  int had = 0;
  GlockRef glock = node.table.get(kName.type, kName.number);
  node.tasks.spawn(hold_once(glock, had));
  node.locks.allow(GlockMode::exclusive);
  node.settle();
  REQUIRE(had == 1);
  if (others_want == GlockMode::shared) {
    node.table.blocked(kName, GlockMode::shared);
    node.locks.allow(GlockMode::shared);
    node.settle();
    REQUIRE(glock->node_mode() == GlockMode::shared);
  }
  node.table.blocked(kName, GlockMode::exclusive);
  node.locks.allow(GlockMode::unlocked);
  node.settle();
  REQUIRE(glock->node_mode() == GlockMode::unlocked);

  node.tasks.spawn(look_at_once(glock, had));
  node.locks.allow(GlockMode::exclusive);
  node.pass(0us);
  CHECK(had == 2);
  CHECK(glock->node_mode() == GlockMode::exclusive);
  node.table.blocked(kName, GlockMode::exclusive);
  node.locks.allow(GlockMode::unlocked);
  for (int i = 0; i < 8; ++i)
    node.pass(100us);
  node.tasks.spawn(hold_once(glock, had));
  node.pass(0us);
  CHECK(had == 3);
  node.settle();
  CHECK(glock->node_mode() == GlockMode::unlocked);
}

namespace {
Task<void> invalidate_until(Signal& done, int& invalidations) {
  ++invalidations;
  co_await done.wait();
}
}  // namespace

TEST_CASE("a request that is served during an invalidation repeats it, and none is served during the demote") {
  Node node;
  Signal invalidated(node.executor);
  int had = 0, invalidations = 0;
  node.table.on_invalidate = [&](Glock&, GlockMode) { return invalidate_until(invalidated, invalidations); };
  GlockRef glock = node.table.get(kName.type, kName.number);
  const auto request = [&] {
    node.tasks.spawn(look_at_once(glock, had));
    node.settle();
  };
  const auto end_invalidation = [&] {
    invalidated.notify_all();
    node.settle();
  };
  node.locks.allow(GlockMode::shared);
  request();
  node.table.blocked(kName, GlockMode::exclusive);
  node.settle();
  node.pass(1s);
  request();
  REQUIRE((had == 1 && invalidations == 1));

  glock->serve_while_invalidating();
  node.settle();
  CHECK(had == 2);
  end_invalidation();
  CHECK(invalidations == 2);
  request();
  CHECK(had == 2);

  end_invalidation();
  glock->serve_while_invalidating();
  node.settle();
  CHECK((had == 2 && invalidations == 2));
  node.locks.allow(GlockMode::unlocked);
  node.locks.allow(GlockMode::shared);
  node.settle();
  CHECK(had == 3);
}

namespace {
Task<void> hold_cancellably(GlockRef glock, GlockMode mode, CancellationToken& token, int& error, bool attempts) {
  const CancellationScope cancellation_scope(token);
  if (attempts) {
    const auto holder = co_await glock->attempt(mode);
    error = holder ? 0 : holder.error().code();
  } else {
    const auto holder = co_await glock->acquire(mode);
    error = holder ? 0 : holder.error().code();
  }
}
}  // namespace

TEST_CASE("a cancelled request stops waiting for a glock, and blocks no holder") {
  const bool attempts = GENERATE(false, true);
  Node node;
  CancellationToken unwanted(node.executor), wanted(node.executor);
  int first = -1, second = -1;
  GlockRef glock = node.table.get(kName.type, kName.number);
  node.tasks.spawn(hold_cancellably(glock, GlockMode::exclusive, unwanted, first, attempts));
  node.settle();
  node.tasks.spawn(hold_cancellably(glock, GlockMode::shared, wanted, second, false));
  node.settle();
  REQUIRE((first == -1 && second == -1));
  CHECK(unwanted.waits());

  unwanted.cancel();
  node.settle();
  CHECK(first == EINTR);
  CHECK(second == -1);
  // What was asked for comes all the same.
  node.locks.allow(GlockMode::exclusive);
  node.settle();
  CHECK(second == 0);
  CHECK_FALSE(glock->held_by_anyone());
  node.table.blocked(kName, GlockMode::exclusive);
  node.locks.allow(GlockMode::unlocked);
  node.settle();
  CHECK(glock->node_mode() == GlockMode::unlocked);
}

TEST_CASE("a request that has changed something can no longer be cancelled") {
  Node node;
  CancellationToken token(node.executor);
  int error = -1;
  GlockRef glock = node.table.get(kName.type, kName.number);
  {
    const CancellationScope cancellation_scope(token);
    CancellationToken::begin_to_change();
  }
  node.tasks.spawn(hold_cancellably(glock, GlockMode::exclusive, token, error, false));
  node.settle();
  token.cancel();
  node.settle();
  CHECK(error == -1);
  node.locks.allow(GlockMode::exclusive);
  node.settle();
  CHECK(error == 0);
  node.table.blocked(kName, GlockMode::exclusive);
  node.locks.allow(GlockMode::unlocked);
  node.settle();
}
