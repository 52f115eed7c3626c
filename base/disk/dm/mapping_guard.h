/// Fails all I/O to a device-mapper device once its table has moved or dropped a sector.
///
/// pvmove, lvreduce and lvcreate --snapshot change the table on one host only. The other nodes keep using the old
/// extents, so a write through the new table would be lost to them. The kernel swaps tables under an open device and
/// cannot be asked to wait. The table is therefore read after every operation, before its result is passed on, and
/// before every write. A table that only grows (lvextend) is accepted.
#pragma once

#include <functional>
#include <memory>
#include <optional>

#include "base/disk/dm/device_map.h"
#include "base/disk/forwarding_device.h"

namespace corral {

class MappingGuard final : public ForwardingDevice {
 public:
  /// The device outlives it. Everything passes until watch() is called.
  explicit MappingGuard(Device& device) : ForwardingDevice(device) {}

  /// `table` is the one that was found right; `read` gives the live one. I/O threads call it too.
  void watch(MapTable table, std::function<Result<MapTable>()> read);
  /// The last table that was found right. Empty if the device is not watched.
  const MapTable& table() const { return *table_; }

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> flush() override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;

 private:
  Result<> check();
  Task<Result<>> guarded(Task<Result<>> operation, bool writes);
  Task<Result<>> carry_with_hook(Transfer transfer);

  std::shared_ptr<const MapTable> table_ = std::make_shared<MapTable>();  ///< shared with the transfers in flight
  std::function<Result<MapTable>()> read_table_;
  std::optional<Error> changed_;
};

}  // namespace corral
