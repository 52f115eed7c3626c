/// Counts the threads, processes and descriptors that the system has refused. The code that wanted one tries again
/// later, so only these counts can explain the delay (fs/mount/host/shortage_watch.h).
#pragma once

#include <atomic>

namespace corral {

struct Refusals {
  std::atomic<unsigned> tasks = 0;  ///< threads and processes
  std::atomic<unsigned> descriptors = 0;
};

inline Refusals refusals;

}  // namespace corral
