#include "base/disk/flush_saver.h"

namespace corral {

Task<Result<>> FlushSaver::counted(Task<Result<>> operation) {
  Result<> result = co_await operation;
  ++ended_;
  co_return result;
}

Task<Result<>> FlushSaver::Background::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  return saver_.counted(saver_.device_.background().read(offset_bytes, spans));
}

Task<Result<>> FlushSaver::Background::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans,
                                             WriteMode mode) {
  return saver_.counted(saver_.device_.background().write(offset_bytes, spans, mode));
}

Task<Result<>> FlushSaver::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  return counted(device_.read(offset_bytes, spans));
}

Task<Result<>> FlushSaver::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  Result<> result = co_await device_.write(offset_bytes, spans, mode);
  // Part of a failed write may have landed.
  if (mode != WriteMode::write_through || !result) ++ended_;
  co_return result;
}

Task<Result<>> FlushSaver::carry(Transfer transfer) {
  ++carried_;
  Result<> result = co_await device_.carry(transfer);
  --carried_;
  ++ended_;
  co_return result;
}

Task<Result<>> FlushSaver::discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return counted(device_.discard(offset_bytes, length_bytes));
}

Task<Result<>> FlushSaver::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return counted(device_.write_zeros(offset_bytes, length_bytes));
}

Task<Result<>> FlushSaver::flush() {
  if (!geometry().volatile_write_cache) co_return Result<>{};
  if (carried_ != 0) ++ended_;
  const std::uint64_t wanted = ended_;
  if (stable_ >= wanted) co_return Result<>{};
  const Mutex::Guard turn = co_await turn_.lock();
  if (stable_ >= wanted) co_return Result<>{};
  const std::uint64_t covered = ended_;
  ++flushes_;
  CO_TRY_VOID(co_await device_.flush());
  stable_ = covered;
  if (on_flushed) on_flushed();
  co_return Result<>{};
}

}  // namespace corral
