#include "base/disk/device.h"

namespace corral {

Task<Result<>> Device::read(std::uint64_t offset_bytes, ReadSpan span) {
  co_return co_await read(offset_bytes, std::span<const ReadSpan>(&span, 1));
}

Task<Result<>> Device::write(std::uint64_t offset_bytes, WriteSpan span, WriteMode mode) {
  co_return co_await write(offset_bytes, std::span<const WriteSpan>(&span, 1), mode);
}

Task<Result<>> Device::write_zeros(std::uint64_t, std::uint64_t) {
  co_return fail(EOPNOTSUPP);
}

Task<Result<>> Device::refresh_size() {
  co_return Result<>{};
}

Task<Result<>> Device::carry(Transfer transfer) {
  if (transfer.writes) return write(transfer.offset_bytes, WriteSpan(transfer.memory), WriteMode::cached);
  return read(transfer.offset_bytes, transfer.memory);
}

}  // namespace corral
