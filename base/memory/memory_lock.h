/// Keeps a process with deadlines in memory, so that it waits neither for swap nor for the root filesystem.
#pragma once

#include "base/result.h"

namespace corral {

/// Locks the program and its libraries, and every other page from its first use on. Untouched stacks and buffers take
/// no memory. fork(2) and exec(2) do not pass the lock on, so each process calls this itself.
///
/// It fails if RLIMIT_MEMLOCK would apply, because allocations beyond that limit would then fail. As much of the
/// program as the limit allows is locked even so.
Result<> lock_process_memory();

/// Returns the heap's free pages to the kernel. Use this in place of malloc_trim(3), which cannot discard locked pages.
/// In a locked process, a thread does it in the background.
void return_free_memory();

}  // namespace corral
