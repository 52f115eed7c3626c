#include "fs/mount/lifecycle/mount_state.h"

#include "base/check.h"

namespace corral {

bool MountState::allows(MountPhase from, MountPhase to) {
  using enum MountPhase;
  switch (from) {
    case starting:
      return to == serving || to == restarted || to == cancelled;
    case serving:
      return to == upgrading || to == lost || to == stopping;
    case upgrading:
      return to == serving || to == lost || to == stopping;
    case restarted:
      return to == lost || to == stopping;
    case lost:
      return to == rejoining || to == stopping;
    case rejoining:
      return to == serving || to == stopping;
    case stopping:
    case cancelled:
      break;
  }
  return false;
}

void MountState::enter(MountPhase next) {
  CHECK_INVARIANT(allows(phase_, next));
  phase_ = next;
}

void MountState::stop() {
  if (!is_ending()) enter(has_started() ? MountPhase::stopping : MountPhase::cancelled);
}

}  // namespace corral
