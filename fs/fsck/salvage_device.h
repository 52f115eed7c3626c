/// A device whose bad sectors read as zeros, and are remembered. The passes then repair them like any other corruption.
/// Only a check may use it, because a check reports each bad sector (bad_sector_pass.h).
#pragma once

#include <cstdint>
#include <set>

#include "base/disk/forwarding_device.h"

namespace corral::fsck {

class SalvageDevice final : public ForwardingDevice {
 public:
  /// Reads fail once more than this is unreadable. Such a disk is dying or partly absent, and a repair would harm it.
  static constexpr std::uint64_t kMostBadBytes = 1 << 20;

  explicit SalvageDevice(Device& device) : ForwardingDevice(device) {}

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;

  /// The byte offsets of the bad sectors that reads have met, and that were not written since.
  const std::set<std::uint64_t>& bad_sectors() const { return bad_; }
  bool has_bad_sector(std::uint64_t offset_bytes, std::uint64_t size_bytes) const;
  /// Fails if a bad sector has become readable. Call it before writing repairs that take those sectors for lost.
  Task<Result<>> check_still_bad();

 private:
  Task<Result<>> salvage(std::uint64_t offset_bytes, ReadSpan span);
  Task<Result<>> salvage_sector(std::uint64_t offset_bytes, ReadSpan sector);

  std::set<std::uint64_t> bad_;
};

}  // namespace corral::fsck
