#include "base/async/cpu_affinity.h"

#include <optional>

#include <sched.h>

namespace corral {

namespace {
thread_local std::optional<cpu_set_t> allowed_before;
}

bool pin_thread(unsigned cpu) {
  cpu_set_t allowed{};
  if (allowed_before)
    allowed = *allowed_before;
  else if (sched_getaffinity(0, sizeof(allowed), &allowed) != 0)
    return false;
  if (!CPU_ISSET(cpu, &allowed)) return false;
  cpu_set_t one{};
  CPU_SET(cpu, &one);
  if (sched_setaffinity(0, sizeof(one), &one) != 0) return false;
  allowed_before = allowed;
  return true;
}

void unpin_thread() {
  // This fails only if all those CPUs were removed, and then the kernel has already chosen others.
  if (allowed_before) sched_setaffinity(0, sizeof(cpu_set_t), &*allowed_before);
  allowed_before.reset();
}

}  // namespace corral
