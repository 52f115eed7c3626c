/// Memory for file data on its way between the kernel, this process and the disk, kept for reuse: fresh memory costs a
/// page fault per 4 KiB, which is more than copying the data.
///
/// The largest buffers are halves of huge pages, where the kernel has any: such a buffer is one piece of memory for the
/// disk instead of 256, which makes fewer and larger transfers, and cheaper ones on both sides.
#pragma once

#include <array>
#include <cstddef>
#include <span>
#include <utility>
#include <vector>

#include "base/memory/aligned_buffer.h"

namespace corral {

class DataBuffers {
 public:
  static constexpr std::size_t kLeastBytes = 4096;
  static constexpr std::size_t kMostBytes = 1u << 20;

  /// Owned bytes, aligned to AlignedBuffer::kAlignment; they go back where they came from, which outlives them.
  class Buffer {
   public:
    Buffer() = default;
    Buffer(Buffer&& other) noexcept { *this = std::move(other); }
    Buffer& operator=(Buffer&& other) noexcept {
      std::swap(owner_, other.owner_);
      std::swap(data_, other.data_);
      std::swap(size_, other.size_);
      return *this;
    }
    ~Buffer() { reset(); }
    void reset() {
      if (data_ != nullptr) owner_->give(std::exchange(data_, nullptr), std::exchange(size_, 0));
    }

    std::size_t size() const { return size_; }
    std::byte* data() { return data_; }
    const std::byte* data() const { return data_; }
    std::span<std::byte> span() { return {data_, size_}; }

   private:
    friend class DataBuffers;
    Buffer(DataBuffers& owner, std::byte* data, std::size_t size) : owner_(&owner), data_(data), size_(size) {}
    DataBuffers* owner_ = nullptr;
    std::byte* data_ = nullptr;
    std::size_t size_ = 0;
  };

  /// Keeps at most about `kept_bytes` of what is not used.
  explicit DataBuffers(std::size_t kept_bytes);
  ~DataBuffers();
  DataBuffers(const DataBuffers&) = delete;
  DataBuffers& operator=(const DataBuffers&) = delete;

  /// At least so many bytes (at most kMostBytes) of undefined contents; size() is a power of two.
  Buffer take(std::size_t bytes);
  /// Lets go of memory that is not used now.
  void trim() { keep(0); }
  /// The total size of the buffers that have been taken and not given back.
  std::size_t used_bytes() const { return used_bytes_; }

 private:
  static constexpr std::size_t kHugePageBytes = 2 * kMostBytes;
  static constexpr std::size_t kClasses = 8;  ///< of buffers smaller than kMostBytes
  struct HugePage {
    std::byte* memory;
    std::array<bool, 2> used{};
  };

  std::byte* take_half();
  void give(std::byte* memory, std::size_t size);
  void keep(std::size_t bytes);

  std::size_t kept_bytes_most_;
  std::size_t kept_bytes_ = 0;
  std::size_t used_bytes_ = 0;
  std::array<std::vector<std::byte*>, kClasses> free_;
  std::vector<HugePage> huge_pages_;
};

}  // namespace corral
