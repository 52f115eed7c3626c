/// Lets a process continue when the kernel refuses it memory, as with vm.overcommit_memory=2 or RLIMIT_AS.
///
/// The process keeps a reserve that it never touches, so the reserve counts as committed but takes no RAM. The first
/// refusal releases it, and starts a shortage. The caches then shrink to their minimum (cache_limit()), and the process
/// works within the reserve and the memory that the caches have freed. The shortage ends when the kernel grants a new
/// reserve. So the caches grow only while the whole reserve is held.
///
/// Most of the reserve is a block of the heap, which stays in the heap when it is freed. The kernel would give it to
/// the next process that asks. A smaller part does return to the kernel, for stacks and shared memory.
///
/// All of this is global, like the heap. A process without a reserve never has a shortage.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>

namespace corral {

struct MemoryReserveSettings {
  std::size_t heap_bytes = 0;
  std::size_t kernel_bytes = 0;
  /// How long an allocation waits if the reserve is used up too.
  std::chrono::milliseconds patience{};
};

/// Call this once, in the main thread, before there are others. A child of fork(2) has no reserve.
void keep_memory_reserve(const MemoryReserveSettings& settings);
/// An eventfd that becomes readable when a shortage starts, or -1 without a reserve.
int memory_shortage_event();
/// Ends the shortage, unless the kernel still refuses the reserve.
bool refill_memory_reserve();
/// Starts a shortage. Returns false if there is no reserve to release.
bool release_memory_reserve();

/// One allocation that was refused. It allocates nothing itself, and any thread may use it.
class RefusedAllocation {
 public:
  /// Releases the reserve or sleeps. Returns false if the caller should give up instead of trying again.
  bool should_retry();

 private:
  bool has_retried_ = false;
  std::chrono::milliseconds waited_{};
};

namespace detail {
inline std::atomic<bool> memory_is_short = false;
}

inline bool is_memory_short() {
  return corral::detail::memory_is_short.load(std::memory_order_relaxed);
}

/// The size to which a cache with this configured limit may grow now.
inline std::uint64_t cache_limit(std::uint64_t configured_bytes) {
  // The smallest value of the mount option cache= gives a cache this much.
  constexpr std::uint64_t kShortageBytes = 2U << 20;
  return is_memory_short() ? std::min(configured_bytes, kShortageBytes) : configured_bytes;
}

/// Whether a loop that has evicted so many entries may continue. A large cache shrinks a little with each use, because
/// doing it at once would delay the heartbeats, and would itself take memory.
inline bool may_evict_more(std::size_t evicted) {
  constexpr std::size_t kMostAtOnce = 16;
  return evicted < kMostAtOnce || !is_memory_short();
}

}  // namespace corral
