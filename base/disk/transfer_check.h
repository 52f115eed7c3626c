/// The checks of device.h's contract that every device makes before it transfers anything.
#pragma once

#include <cstdint>
#include <span>

#include "base/disk/device.h"
#include "base/result.h"

namespace corral {

template <class Span>
std::uint64_t total_size(std::span<const Span> spans) {
  std::uint64_t bytes = 0;
  for (const Span& span : spans)
    bytes += span.size();
  return bytes;
}

/// Total length in bytes of a read that may go ahead. Misalignment of offset, length or memory is a bug (checked).
Result<std::uint64_t> check_read(const Device& device, std::uint64_t offset_bytes, std::span<const ReadSpan> spans);
/// Total length in bytes of a write that may go ahead.
Result<std::uint64_t> check_write(const Device& device, std::uint64_t offset_bytes, std::span<const WriteSpan> spans);
/// Whether zeroing, or a discard, may go ahead.
Result<> check_write_zeros(const Device& device, std::uint64_t offset_bytes, std::uint64_t length_bytes);
Result<> check_discard(const Device& device, std::uint64_t offset_bytes, std::uint64_t length_bytes);

}  // namespace corral
