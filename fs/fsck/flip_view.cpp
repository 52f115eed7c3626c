#include "fs/fsck/flip_view.h"

namespace corral::fsck {

Task<Result<>> FlipView::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  CO_TRY_VOID(co_await device_.read(offset_bytes, spans));
  const std::size_t block_size = volume_.block_size();
  for (const ReadSpan span : spans) {
    for (std::size_t at = -offset_bytes % block_size; at + block_size <= span.size(); at += block_size)
      restore(BlockNo((offset_bytes + at) / block_size), span.subspan(at, block_size));
    offset_bytes += span.size();
  }
  co_return Result<>{};
}

void FlipView::restore(BlockNo block, std::span<std::byte> bytes) {
  const std::optional<std::size_t> bit = ondisk::find_flipped_bit(bytes, block);
  if (!bit) return;
  ondisk::flip_bit(bytes, *bit);
  const Flip flip{.bit = *bit, .epoch = ondisk::epoch_of(bytes)};
  if (is_restored_(block, flip))
    flips_.emplace(block, flip);
  else
    ondisk::flip_bit(bytes, *bit);
}

}  // namespace corral::fsck
