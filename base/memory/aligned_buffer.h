/// Memory for device transfers: aligned to 4096 bytes, as O_DIRECT wants on any device.
#pragma once

#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <memory>
#include <new>
#include <span>

namespace corral {

/// Memory for std::free(), with undefined contents. `bytes` is a multiple of `alignment`, a power of two.
inline std::byte* allocate_aligned(std::size_t alignment, std::size_t bytes) {
  void* memory = std::aligned_alloc(alignment, bytes);
  if (memory == nullptr) throw std::bad_alloc();
  return static_cast<std::byte*>(memory);
}

/// Owned, aligned bytes; contents are zero at first.
class AlignedBuffer {
 public:
  static constexpr std::size_t kAlignment = 4096;

  AlignedBuffer() = default;
  /// `zeroed` false leaves the contents undefined, for buffers that are read into at once.
  explicit AlignedBuffer(std::size_t bytes, bool zeroed = true) : size_(bytes) {
    if (bytes == 0) return;
    data_.reset(allocate_aligned(kAlignment, (bytes + kAlignment - 1) / kAlignment * kAlignment));
    if (zeroed) std::memset(data_.get(), 0, bytes);
  }

  std::size_t size() const { return size_; }
  std::byte* data() { return data_.get(); }
  const std::byte* data() const { return data_.get(); }
  std::span<std::byte> span() { return {data_.get(), size_}; }
  std::span<const std::byte> span() const { return {data_.get(), size_}; }

 private:
  struct Free {
    void operator()(std::byte* p) const { std::free(p); }
  };
  std::unique_ptr<std::byte, Free> data_;
  std::size_t size_ = 0;
};

}  // namespace corral
