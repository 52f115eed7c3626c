/// Finds the appends to one file that the kernel has zeroed. See "Write-back of the page at the EOF" in
/// docs/internals/COHERENCE.md for the bug, and for the evidence that is used here.
///
/// An append's *tail* is its part of the page that held the EOF. Nothing is reported without a write-back of that page,
/// which needs a store through a mapping. A file that grows by ftruncate(2), fallocate(2) or whole pages has no tails.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <vector>

#include "base/async/task.h"
#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

class CachedFile;

class ZeroedAppends {
 public:
  explicit ZeroedAppends(CachedFile& file) : file_(file) {}

  // Each returns true if bytes of an append may be lost.

  /// A buffered WRITE is in the file, whose EOF was `eof`. Its thread still waits, and so does a write-back of its
  /// pages.
  Task<bool> written(std::uint32_t thread, std::uint64_t offset, std::span<const std::byte> data, std::uint64_t eof);
  /// A write-back is about to be stored.
  Task<bool> written_back(std::uint64_t offset, std::span<const std::byte> data);

 private:
  /// Whether the zeros in a WRITE are the application's.
  enum class Zeros : std::uint8_t { genuine, unknown, false_zeros };
  struct Tail {
    ByteRange range;
    Zeros zeros = Zeros::genuine;
    bool is_all_zeros = false;
    bool beside_pages = false;  ///< the file had cached pages when the WRITE arrived

    bool may_have_arrived_zeroed() const {
      return zeros == Zeros::false_zeros || (zeros == Zeros::unknown && is_all_zeros);
    }
  };

  Task<Zeros> compare_with_source(KernelControl::WritePart part, std::span<const std::byte> arrived);

  CachedFile& file_;
  std::vector<Tail> tails_;       ///< the last one of each recent page, until that page's next write-back
  std::uint64_t cropped_at_ = 0;  ///< the end of the last write-back since the last tail, which is i_size if unaligned
  bool is_mapped_ = false;        ///< there has been a write-back
  std::weak_ptr<void> source_read_;
};

}  // namespace corral
