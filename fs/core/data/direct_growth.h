/// A long direct write past EOF, whose parts overlap on the device.
///
/// The kernel sends the parts as separate requests. The first one locks the inode, and carries out those that follow
/// it without a gap. It keeps the lock until the device has them all, so nobody sees a size that an I/O error undoes.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "fs/core/data/file_data.h"

namespace corral {

class DirectGrowth {
 public:
  struct Part {
    std::uint64_t offset = 0;
    std::span<const std::byte> data;
    std::uint64_t size_before = 0;
    std::size_t written = 0;       ///< these bytes are in the file, even beside an error
    std::optional<Error> error{};  ///< set unless all are
  };

  DirectGrowth(Executor& executor, std::uint64_t offset)
      : in_flight_(std::make_shared<PendingWrites>(executor)), end_(offset) {}

  /// Returns false if the part does not continue the last one, or comes too late. Its data outlives run().
  bool add(std::uint64_t offset, std::span<const std::byte> data);
  /// Returns the parts, in the order of add(), when none is in flight.
  Task<std::vector<Part>> run(FileData& data, const LockedInode& inode);

 private:
  Task<Result<>> start(FileData& data, const LockedInode& inode, std::size_t index);

  std::shared_ptr<PendingWrites> in_flight_;
  std::vector<Part> parts_;
  std::uint64_t end_;
  bool closed_ = false;
};

}  // namespace corral
