#include "base/disk/dm/mapping_guard.h"

#include <utility>

#include "base/disk/completion_hook.h"

namespace corral {

namespace {
/// Reads the table on the I/O thread, before the reply. Any difference leaves the decision to the event loop.
class TableCheckingHook final : public CompletionHook {
 public:
  TableCheckingHook(CompletionHook& reply, std::shared_ptr<const MapTable> table,
                    const std::function<Result<MapTable>()>& read)
      : reply_(reply), table_(std::move(table)), read_(read) {}
  void prepare() override { reply_.prepare(); }
  void run() override {
    const Result<MapTable> live = read_();
    passed_ = live && *live == *table_;
    if (passed_) reply_.run();
  }
  bool has_passed() const { return passed_; }

 private:
  CompletionHook& reply_;
  std::shared_ptr<const MapTable> table_;
  const std::function<Result<MapTable>()>& read_;
  bool passed_ = false;
};
}  // namespace

void MappingGuard::watch(MapTable table, std::function<Result<MapTable>()> read) {
  table_ = std::make_shared<MapTable>(std::move(table));
  read_table_ = std::move(read);
}

Result<> MappingGuard::check() {
  if (changed_) return std::unexpected(*changed_);
  Result<MapTable> live = read_table_();
  if (!live) return fail_device(EIO, "{}: {}", name(), live.error().describe());
  if (*live == *table_) return {};
  std::uint64_t sectors = 0;
  for (const MapTarget& target : *table_)
    sectors += target.sectors;
  if (describe_mapping(*live, sectors, std::identity()) == describe_mapping(*table_, sectors, std::identity())) {
    table_ = std::make_shared<MapTable>(*std::move(live));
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
  if (transfer.completion_hook != nullptr) return carry_with_hook(transfer);
  return guarded(device_.carry(transfer), transfer.writes);
}

Task<Result<>> MappingGuard::carry_with_hook(Transfer transfer) {
  if (transfer.writes || changed_) CO_TRY_VOID(check());
  TableCheckingHook hook(*transfer.completion_hook, table_, read_table_);
  transfer.completion_hook = &hook;
  Result<> done = co_await device_.carry(transfer);
  if (!hook.has_passed()) CO_TRY_VOID(check());
  co_return done;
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
