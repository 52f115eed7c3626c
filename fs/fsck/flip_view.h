/// Shows a volume as it would be if the flipped bits that explain broken seals were flipped back. Nothing is written.
#pragma once

#include <functional>
#include <map>

#include "base/disk/forwarding_device.h"
#include "base/ondisk/geometry.h"
#include "base/ondisk/seal.h"

namespace corral::fsck {

struct Flip {
  std::size_t bit = 0;
  ondisk::Epoch epoch{};  ///< of the restored seal
};
using Flips = std::map<BlockNo, Flip>;

class FlipView final : public ForwardingDevice {
 public:
  using Choose = std::function<bool(BlockNo block, const Flip& flip)>;
  FlipView(Device& device, const ondisk::Geometry& volume, Choose is_restored)
      : ForwardingDevice(device), volume_(volume), is_restored_(std::move(is_restored)) {}

  using Device::read;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  /// Those that the reads so far have restored. Readahead may have met some in free blocks.
  const Flips& flips() const { return flips_; }

 private:
  void restore(BlockNo block, std::span<std::byte> bytes);

  ondisk::Geometry volume_;
  Choose is_restored_;
  Flips flips_;
};

}  // namespace corral::fsck
