#include "fs/core/frozen_changes.h"

#include "fs/core/filesystem.h"

namespace corral {

/// The node that freezes has its exclusive request in the glock's queue, and the other nodes get a callback. A pause
/// counts too.
bool are_changes_frozen(Filesystem& filesystem) {
  if (!filesystem.volume().writable()) return false;
  const GlockRef glock = filesystem.glocks().get(kFreezeGlock.type, kFreezeGlock.number);
  return filesystem.freezer().frozen() || filesystem.freezer().is_pausing_for_peer() || glock->contended() ||
         glock->wanted_elsewhere();
}

}  // namespace corral
