/// Reports how long the event loop has kept a timer, such as the heartbeat's, waiting.
///
/// A timer that becomes due during a turn waits for the rest of that turn, and then for the coroutines that the turn
/// has left ready. The loop measures both together. It counts CPU time, so the load of the host and slow disks do not
/// change the result. The definition is in event_loop.cpp.
#pragma once

#include "base/clock.h"

namespace corral {

/// The maximum over all event loops that the calling thread has run.
Duration longest_turn();

}  // namespace corral
