/// Temporarily pins the calling thread to one CPU. Children inherit the affinity, so code that starts a thread or
/// process calls unpin_thread() first.
#pragma once

namespace corral {

/// Returns false if the thread is not allowed on that CPU.
bool pin_thread(unsigned cpu);
/// Restores the previous affinity. Does nothing if the thread is not pinned.
void unpin_thread();

}  // namespace corral
