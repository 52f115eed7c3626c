/// Retries the allocations of mount.corral that the kernel refuses (base/memory/memory_reserve.h).
///
/// The linker's option --wrap sends all calls of these functions here, also those of operator new and of the static
/// libraries. A new_handler would miss the aligned buffers, libiscsi and OpenSSL.
#include <cerrno>
#include <cstddef>

#include "base/memory/memory_reserve.h"

namespace corral {

void* real_malloc(std::size_t bytes) __asm__("__real_malloc");
void* real_calloc(std::size_t count, std::size_t bytes) __asm__("__real_calloc");
void* real_realloc(void* old, std::size_t bytes) __asm__("__real_realloc");
void* real_aligned_alloc(std::size_t alignment, std::size_t bytes) __asm__("__real_aligned_alloc");

void* retrying_malloc(std::size_t bytes) __asm__("__wrap_malloc");
void* retrying_calloc(std::size_t count, std::size_t bytes) __asm__("__wrap_calloc");
void* retrying_realloc(void* old, std::size_t bytes) __asm__("__wrap_realloc");
void* retrying_aligned_alloc(std::size_t alignment, std::size_t bytes) __asm__("__wrap_aligned_alloc");

namespace {
template <class Allocate>
void* allocate_with_retries(Allocate allocate) {
  void* memory = allocate();
  if (memory != nullptr) [[likely]]
    return memory;
  for (RefusedAllocation refused; memory == nullptr && refused.should_retry();)
    memory = allocate();
  if (memory == nullptr) errno = ENOMEM;
  return memory;
}
}  // namespace

void* retrying_malloc(std::size_t bytes) {
  return allocate_with_retries([=] { return real_malloc(bytes); });
}

void* retrying_calloc(std::size_t count, std::size_t bytes) {
  return allocate_with_retries([=] { return real_calloc(count, bytes); });
}

/// With a size of 0, realloc(3) frees the block and returns null.
void* retrying_realloc(void* old, std::size_t bytes) {
  return bytes == 0 ? real_realloc(old, 0) : allocate_with_retries([=] { return real_realloc(old, bytes); });
}

void* retrying_aligned_alloc(std::size_t alignment, std::size_t bytes) {
  return allocate_with_retries([=] { return real_aligned_alloc(alignment, bytes); });
}

}  // namespace corral
