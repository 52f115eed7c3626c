/// Keeps the calling thread on one processor for a while. Threads and processes inherit that, so all code that starts
/// one calls unpin_thread() first.
#pragma once

namespace corral {

/// False where the thread may not run there.
bool pin_thread(unsigned processor);
/// The thread may run where it could before. Does nothing if it is not pinned.
void unpin_thread();

}  // namespace corral
