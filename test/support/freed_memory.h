/// Tunes malloc for programs that run many simulations.
#pragma once

#include <malloc.h>

namespace corral::test {

/// Simulated disks come and go. If their memory returned to the kernel, page faults would take a third of the time.
inline void keep_freed_memory() {
  ::mallopt(M_MMAP_THRESHOLD, 1 << 30);
  ::mallopt(M_TRIM_THRESHOLD, 1 << 30);
}

}  // namespace corral::test
