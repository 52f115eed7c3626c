#include "fs/mount/lifecycle/mount_state.h"

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a started mount can stop in every phase, and never serves again") {
  using enum MountPhase;
  MountState state;
  for (const MountPhase next : {restarted, lost, rejoining, serving, upgrading, serving, upgrading, lost}) {
    state.enter(next);
    CHECK(state.has_started());
    CHECK(!state.is_ending());
    MountState stopped = state;
    stopped.stop();
    CHECK(stopped.is(stopping));
    CHECK(!MountState::allows(stopping, next));
    CHECK(!MountState::allows(cancelled, next));
  }
}

TEST_CASE("a mount that stops while it starts is cancelled") {
  MountState state;
  state.stop();
  state.stop();
  CHECK(state.is(MountPhase::cancelled));
  CHECK(state.is_ending());
  CHECK(!state.has_started());
}

TEST_CASE("a mount without an incarnation neither serves nor upgrades before it has rejoined") {
  using enum MountPhase;
  for (const MountPhase from : {restarted, lost})
    CHECK(!MountState::allows(from, serving));
  for (const MountPhase from : {starting, upgrading, restarted, lost, rejoining})
    CHECK(!MountState::allows(from, upgrading));
}
