#include "disk/dm/mapping_guard.h"

#include <utility>

namespace corral {

void MappingGuard::watch(MapTable table, std::function<Result<MapTable>()> read) {
  table_ = std::move(table);
  read_table_ = std::move(read);
}

Result<> MappingGuard::check() {
  if (changed_) return std::unexpected(*changed_);
  Result<MapTable> live = read_table_();
  if (!live) return fail_device(EIO, "{}: {}", name(), live.error().describe());
  if (*live == table_) return {};
  std::uint64_t sectors = 0;
  for (const MapTarget& target : table_)
    sectors += target.sectors;
  if (describe_mapping(*live, sectors, std::identity()) == describe_mapping(table_, sectors, std::identity())) {
    table_ = *std::move(live);
    return {};
  }
  changed_ = fail_device(ESTALE,
                         "{}: its device-mapper table was changed on this host while the volume was mounted (pvmove, "
                         "lvreduce, lvconvert or a snapshot)",
                         name())
                 .error();
  return std::unexpected(*changed_);
}

/// The operation starts when it is awaited.
Task<Result<>> MappingGuard::guarded(Task<Result<>> operation, bool writes) {
  if (writes) CO_TRY_VOID(check());
  Result<> done = co_await operation;
  CO_TRY_VOID(check());
  co_return done;
}

Task<Result<>> MappingGuard::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  if (!read_table_) return device_.read(offset_bytes, spans);
  return guarded(device_.read(offset_bytes, spans), false);
}

Task<Result<>> MappingGuard::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  if (!read_table_) return device_.write(offset_bytes, spans, mode);
  return guarded(device_.write(offset_bytes, spans, mode), true);
}

Task<Result<>> MappingGuard::carry(Transfer transfer) {
  if (!read_table_) return device_.carry(transfer);
  // A completion hook would reply to the kernel before the check.
  transfer.completion_hook = nullptr;
  return guarded(device_.carry(transfer), transfer.writes);
}

Task<Result<>> MappingGuard::flush() {
  if (!read_table_) return device_.flush();
  return guarded(device_.flush(), false);
}

Task<Result<>> MappingGuard::discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  if (!read_table_) return device_.discard(offset_bytes, length_bytes);
  return guarded(device_.discard(offset_bytes, length_bytes), true);
}

Task<Result<>> MappingGuard::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  if (!read_table_) return device_.write_zeros(offset_bytes, length_bytes);
  return guarded(device_.write_zeros(offset_bytes, length_bytes), true);
}

}  // namespace corral
