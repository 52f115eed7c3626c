#include "base/memory/memory_reserve.h"

#include <array>
#include <bit>
#include <cstdlib>
#include <mutex>
#include <thread>

#include <malloc.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/check.h"
#include "base/sanitizers.h"

namespace corral {

namespace {
constexpr std::chrono::milliseconds kAllocationRetryPause{10};
/// The main thread's stack is committed as it grows, and a refusal raises SIGSEGV (acct_stack_growth() in mm/).
constexpr std::size_t kCommittedStackBytes = 512U << 10;

// Any call of mallopt(3) below stops glibc from adapting its thresholds. These are the values that it reaches once a
// huge page of DataBuffers has been freed.
constexpr int kMmapThresholdBytes = (4 << 20) + (64 << 10);
constexpr int kTrimThresholdBytes = 2 * kMmapThresholdBytes;
constexpr int kNeverTrim = -1;
constexpr int kDefaultMmapCount = 65536;

struct Reserve {
  MemoryReserveSettings settings;
  std::atomic<pid_t> owner = 0;
  int event = -1;
  std::mutex mutex;
  void* in_heap = nullptr;
  void* in_kernel = nullptr;
};
constinit Reserve process_reserve;
/// The allocation of the reserve itself is not retried.
thread_local bool is_refilling_reserve = false;

[[gnu::noinline]] void commit_stack() {
  std::array<volatile char, kCommittedStackBytes> stack;
  stack.front() = 0;
}

void* map_committed(std::size_t bytes) {
  void* memory = mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  return memory == MAP_FAILED ? nullptr : memory;
}

/// The first and last page may hold other blocks, and are left out.
void advise_inner_pages(void* memory, std::size_t bytes, int advice) {
  const auto page = static_cast<std::uintptr_t>(getpagesize());
  const std::uintptr_t begin = (std::bit_cast<std::uintptr_t>(memory) / page + 1) * page;
  madvise(std::bit_cast<void*>(begin), (bytes / page - 2) * page, advice);
}

void* allocate_in_heap(std::size_t bytes) {
  is_refilling_reserve = true;
  mallopt(M_MMAP_MAX, 0);
  void* memory = std::malloc(bytes);
  mallopt(M_MMAP_MAX, kDefaultMmapCount);
  is_refilling_reserve = false;
  return memory;
}

void start_shortage() {
  mallopt(M_TRIM_THRESHOLD, kNeverTrim);
  detail::memory_is_short = true;
  eventfd_write(process_reserve.event, 1);
}

bool has_reserve() {
  return process_reserve.owner == getpid() && !is_refilling_reserve;
}
}  // namespace

void keep_memory_reserve(const MemoryReserveSettings& settings) {
  CHECK_INVARIANT(process_reserve.owner == 0);
  if (CORRAL_SANITIZED) return;
  if (rlimit stack{}; getrlimit(RLIMIT_STACK, &stack) == 0 && stack.rlim_cur >= 2 * kCommittedStackBytes)
    commit_stack();
  // A thread could not use a reserve in another thread's arena.
  mallopt(M_ARENA_MAX, 1);
  mallopt(M_MMAP_THRESHOLD, kMmapThresholdBytes);
  process_reserve.settings = settings;
  process_reserve.event = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
  process_reserve.owner = getpid();
  if (!refill_memory_reserve()) start_shortage();
}

int memory_shortage_event() {
  return process_reserve.event;
}

bool refill_memory_reserve() {
  Reserve& reserve = process_reserve;
  const std::scoped_lock lock(reserve.mutex);
  if (reserve.in_heap != nullptr) return true;
  const MemoryReserveSettings& settings = reserve.settings;
  // The heap may have the reserve's block free, so its allocation does not show that the kernel has memory again.
  void* const granted = map_committed(settings.kernel_bytes + settings.heap_bytes);
  if (granted == nullptr) return false;
  munmap(static_cast<std::byte*>(granted) + settings.kernel_bytes, settings.heap_bytes);
  reserve.in_heap = allocate_in_heap(settings.heap_bytes);
  if (reserve.in_heap == nullptr) {
    munmap(granted, settings.kernel_bytes);
    return false;
  }
  reserve.in_kernel = granted;
  // Each child would commit the reserve once more.
  madvise(reserve.in_kernel, settings.kernel_bytes, MADV_DONTFORK);
  advise_inner_pages(reserve.in_heap, settings.heap_bytes, MADV_DONTFORK);
  mallopt(M_TRIM_THRESHOLD, kTrimThresholdBytes);
  detail::memory_is_short = false;
  return true;
}

bool release_memory_reserve() {
  if (!has_reserve()) return false;
  Reserve& reserve = process_reserve;
  const std::scoped_lock lock(reserve.mutex);
  if (reserve.in_heap == nullptr) return false;
  start_shortage();
  advise_inner_pages(reserve.in_heap, reserve.settings.heap_bytes, MADV_DOFORK);
  std::free(reserve.in_heap);
  reserve.in_heap = nullptr;
  munmap(reserve.in_kernel, reserve.settings.kernel_bytes);
  return true;
}

bool RefusedAllocation::should_retry() {
  if (!has_reserve()) return false;
  // Another thread may have released the reserve since the refusal.
  if (release_memory_reserve() || !has_retried_) {
    has_retried_ = true;
    return true;
  }
  if (waited_ >= process_reserve.settings.patience) return false;
  std::this_thread::sleep_for(kAllocationRetryPause);
  waited_ += kAllocationRetryPause;
  return true;
}

}  // namespace corral
