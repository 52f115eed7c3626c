#include "base/memory/memory_lock.h"

#include <algorithm>
#include <atomic>
#include <bit>
#include <cstdint>
#include <cstring>
#include <span>

#include <link.h>
#include <malloc.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/async/detached_worker.h"
#include "base/memory/memory_reserve.h"
#include "base/sanitizers.h"

namespace corral {

namespace {
constexpr int kLockOnFault = MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT;

/// A child inherits this variable, but not the lock.
std::atomic<pid_t> locked_process = 0;
/// The little that libraries have allocated before this is never returned.
const std::uintptr_t first_program_break = std::bit_cast<std::uintptr_t>(sbrk(0));

/// With a limit of 0, the call succeeds only with CAP_IPC_LOCK in the initial user namespace (can_do_mlock() in
/// mm/mlock.c). That capability also lifts the limit for later mappings (mlock_future_ok() in mm/mmap.c).
bool lock_without_limit() {
  rlimit before{};
  getrlimit(RLIMIT_MEMLOCK, &before);
  const rlimit nothing{.rlim_cur = 0, .rlim_max = before.rlim_max};
  const bool is_privileged = setrlimit(RLIMIT_MEMLOCK, &nothing) == 0 && mlockall(kLockOnFault) == 0;
  setrlimit(RLIMIT_MEMLOCK, &before);
  if (is_privileged) return true;
  const rlimit unlimited{.rlim_cur = RLIM_INFINITY, .rlim_max = RLIM_INFINITY};
  return setrlimit(RLIMIT_MEMLOCK, &unlimited) == 0 && mlockall(kLockOnFault) == 0;
}

void lock_program() {
  dl_iterate_phdr(
      [](dl_phdr_info* object, std::size_t, void*) {
        for (const auto& segment : std::span(object->dlpi_phdr, object->dlpi_phnum))
          if (segment.p_type == PT_LOAD)
            mlock(std::bit_cast<void*>(object->dlpi_addr + segment.p_vaddr), segment.p_filesz);
        return 0;
      },
      nullptr);
}

/// During a shortage, the free pages are the reserve.
void trim_heap() {
  if (!is_memory_short()) malloc_trim(0);
}

/// malloc_trim(3) uses MADV_DONTNEED, which fails on a locked range (madvise(2)). Changing the lock walks every page
/// under mmap_lock, so it is done in steps, between which the other threads can fault.
void trim_locked_heap() {
  static constexpr std::uintptr_t kStepBytes = 4U << 20;
  const auto end = std::bit_cast<std::uintptr_t>(sbrk(0));
  const auto in_steps = [end](auto change) {
    for (std::uintptr_t at = first_program_break; at < end; at += kStepBytes)
      change(std::bit_cast<void*>(at), std::min(kStepBytes, end - at));
  };
  in_steps([](void* start, std::size_t bytes) { munlock(start, bytes); });
  trim_heap();
  in_steps([](void* start, std::size_t bytes) { mlock2(start, bytes, MLOCK_ONFAULT); });
}
}  // namespace

Result<> lock_process_memory() {
  if (CORRAL_SANITIZED) return {};
  const bool is_locked = lock_without_limit();
  const int error = errno;
  lock_program();
  if (!is_locked)
    return fail(error, "cannot lock the process in memory: {}; it needs CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK",
                std::strerror(error));
  locked_process = getpid();
  return {};
}

void return_free_memory() {
  static DetachedWorker worker;
  if (locked_process != getpid())
    trim_heap();
  else if (worker.pending() == 0)
    worker.post(trim_locked_heap);
}

}  // namespace corral
