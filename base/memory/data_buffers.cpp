#include "base/memory/data_buffers.h"

#include <algorithm>
#include <bit>
#include <cstdlib>

#include <sys/mman.h>

#include "base/check.h"
#include "base/memory/memory_reserve.h"
#include "base/sanitizers.h"

namespace corral {

namespace {
std::size_t buffer_class_of(std::size_t size) {
  return static_cast<std::size_t>(std::countr_zero(size) - std::countr_zero(DataBuffers::kLeastBytes));
}
}  // namespace

// Where a sanitizer looks nothing is kept, so that it sees uses of what has been given back.
DataBuffers::DataBuffers(std::size_t kept_bytes) : kept_bytes_most_(CORRAL_SANITIZED ? 0 : kept_bytes) {}

DataBuffers::~DataBuffers() {
  trim();
  CHECK_INVARIANT(huge_pages_.empty());
}

DataBuffers::Buffer DataBuffers::take(std::size_t bytes) {
  CHECK_INVARIANT(bytes <= kMostBytes);
  const std::size_t size = std::bit_ceil(std::max(bytes, kLeastBytes));
  used_bytes_ += size;
  if (size == kMostBytes) return Buffer(*this, take_half(), size);
  auto& free = free_[buffer_class_of(size)];
  if (free.empty()) return Buffer(*this, allocate_aligned(AlignedBuffer::kAlignment, size), size);
  std::byte* memory = free.back();
  free.pop_back();
  kept_bytes_ -= size;
  return Buffer(*this, memory, size);
}

void DataBuffers::give(std::byte* memory, std::size_t size) {
  if (size < kMostBytes) {
    free_[buffer_class_of(size)].push_back(memory);
  } else {
    const auto page = std::ranges::find_if(huge_pages_, [memory](const HugePage& one) {
      return memory >= one.memory && memory < one.memory + kHugePageBytes;
    });
    page->used[memory == page->memory ? 0 : 1] = false;
  }
  kept_bytes_ += size;
  used_bytes_ -= size;
  // A shortage of memory does not lower this limit. Small allocations would split each freed block, and the next buffer
  // would take another part of the reserve.
  if (kept_bytes_ > kept_bytes_most_) keep(kept_bytes_most_);
}

std::byte* DataBuffers::take_half() {
  auto page = std::ranges::find_if(huge_pages_, [](const HugePage& one) { return !one.used[0] || !one.used[1]; });
  if (page == huge_pages_.end()) {
    // The alignment of a huge page needs a free block of twice the size.
    const bool is_huge = !is_memory_short();
    std::byte* memory = allocate_aligned(is_huge ? kHugePageBytes : AlignedBuffer::kAlignment, kHugePageBytes);
    // Where there are none it is memory like any other.
    if (is_huge) madvise(memory, kHugePageBytes, MADV_HUGEPAGE);
    page = huge_pages_.insert(page, {.memory = memory});
    kept_bytes_ += kHugePageBytes;
  }
  const std::size_t half = page->used[0] ? 1 : 0;
  page->used[half] = true;
  kept_bytes_ -= kMostBytes;
  return page->memory + half * kMostBytes;
}

/// What half of is used stays.
void DataBuffers::keep(std::size_t bytes) {
  for (std::size_t size_class = 0; size_class < kClasses; ++size_class) {
    auto& free = free_[size_class];
    while (kept_bytes_ > bytes && !free.empty()) {
      std::free(free.back());
      free.pop_back();
      kept_bytes_ -= kLeastBytes << size_class;
    }
  }
  for (std::size_t i = huge_pages_.size(); i-- > 0 && kept_bytes_ > bytes;) {
    if (huge_pages_[i].used[0] || huge_pages_[i].used[1]) continue;
    std::free(huge_pages_[i].memory);
    huge_pages_.erase(huge_pages_.begin() + static_cast<std::ptrdiff_t>(i));
    kept_bytes_ -= kHugePageBytes;
  }
}

}  // namespace corral
