/// The thin pool under a SimulatedDisk. A write that needs more chunks than are free fails as a whole.
#pragma once

#include <algorithm>
#include <cstdint>
#include <set>
#include <vector>

#include "test/support/simulated_disk.h"

namespace corral {

class SimulatedPool {
 public:
  /// The chunks that are not all zero now have their space already.
  SimulatedPool(const SimulatedDisk& disk, std::uint64_t chunk_bytes, std::uint64_t free_bytes)
      : at_start_(disk.contents()), chunk_bytes_(chunk_bytes), free_chunks_(free_bytes / chunk_bytes) {}

  void enlarge(std::uint64_t bytes) { free_chunks_ += bytes / chunk_bytes_; }

  bool admit_write(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
    std::vector<std::uint64_t> needed;
    for (std::uint64_t chunk = offset_bytes / chunk_bytes_; chunk * chunk_bytes_ < offset_bytes + length_bytes; ++chunk)
      if (!written_.contains(chunk) && was_zero(chunk)) needed.push_back(chunk);
    if (needed.size() > free_chunks_) return false;
    free_chunks_ -= needed.size();
    written_.insert(needed.begin(), needed.end());
    return true;
  }

 private:
  bool was_zero(std::uint64_t chunk) const {
    std::vector<std::byte> bytes(chunk_bytes_);
    at_start_.read(chunk * chunk_bytes_, bytes);
    return std::ranges::all_of(bytes, [](std::byte byte) { return byte == std::byte{0}; });
  }

  DiskImage at_start_;
  std::uint64_t chunk_bytes_;
  std::uint64_t free_chunks_;
  std::set<std::uint64_t> written_;
};

}  // namespace corral
