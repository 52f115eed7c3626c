#include "journal/offline/totals.h"

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/statfs_file.h"
#include "journal/offline/journals.h"
#include "journal/offline/offline_transaction.h"

namespace corral {

using namespace ondisk;

namespace {

/// The counts, for changing within the transaction.
Task<Result<StatfsChange*>> totals_in(OfflineTransaction& transaction, BlockNo inode) {
  CO_TRY(const std::span<std::byte> block, co_await transaction.change(inode));
  CO_TRY_VOID(check_statfs_file(block, inode, transaction.volume().geometry()));
  co_return &view<StatfsChange>(block, sizeof(Dinode));
}

Task<Result<bool>> holds_any(const VolumeReader& volume, BlockNo inode) {
  CO_TRY(const OfflineInode file, co_await volume.read_inode(inode));
  CO_TRY_VOID(check_statfs_file(file.block(), inode, volume.geometry()));
  const auto& counts = view<StatfsChange>(file.block(), sizeof(Dinode));
  co_return counts.total != 0 || counts.free != 0 || counts.dinodes != 0;
}

Task<Result<>> move_totals(Executor& executor, const VolumeReader& volume, const std::vector<OfflineJournal>& journals,
                           const Logger& log) {
  OfflineTransaction transaction(volume);
  CO_TRY(const OfflineInode statfs, co_await volume.system_file("statfs"));
  CO_TRY(StatfsChange * sum, co_await totals_in(transaction, statfs.number()));
  std::vector<std::string> lines;
  for (const OfflineJournal& journal : journals) {
    CO_TRY(const bool any, co_await holds_any(volume, journal.local_statfs));
    if (!any) continue;
    CO_TRY(StatfsChange * left, co_await totals_in(transaction, journal.local_statfs));
    sum->total = sum->total + left->total;
    sum->free = sum->free + left->free;
    sum->dinodes = sum->dinodes + left->dinodes;
    lines.push_back(fmt::format("jid={}: {}", journal.id.value, describe_statfs_update(*sum, *left)));
    *left = {};
  }
  if (lines.empty()) co_return Result<>{};
  NullLogSink no_log;
  CO_TRY_VOID(co_await transaction.commit(executor, executor.clock().wall(), Logger(no_log)));
  for (const std::string& line : lines)
    log.info("{}", line);
  co_return Result<>{};
}

/// Each interrupted replay has added the counts once more.
constexpr int kMostInterruptedReplays = 16;

enum class Undo : std::uint8_t { addition, clearing };

/// Writes only if that makes a broken seal intact.
Task<Result<>> restore_counts(Device& device, Geometry geometry, BlockNo inode, LogHeaderExtras head, Undo undo) {
  AlignedBuffer block(geometry.block_size(), false);
  CO_TRY_VOID(co_await device.read(geometry.offset_bytes(inode), block.span()));
  if (seal_of(block.span(), inode) != Seal::broken) co_return Result<>{};
  auto& counts = view<StatfsChange>(block.span(), sizeof(Dinode));
  const auto take_back = [undo](be64& count, std::int64_t change) {
    const auto amount = static_cast<std::uint64_t>(change);
    count = undo == Undo::addition ? count - amount : amount;
  };
  for (int replays = 0; replays < kMostInterruptedReplays; ++replays) {
    take_back(counts.total, head.local_total);
    take_back(counts.free, head.local_free);
    take_back(counts.dinodes, head.local_dinodes);
    if (seal_of(block.span(), inode) == Seal::intact)
      co_return co_await device.write(geometry.offset_bytes(inode), std::as_const(block).span(), WriteMode::cached);
  }
  co_return Result<>{};
}

}  // namespace

Task<Result<>> undo_interrupted_statfs_update(const VolumeReader& volume, Device& device, BlockNo local_statfs,
                                              const JournalHead& head) {
  const LogHeaderExtras& counts = head.extras;
  if (!head.is_marked || (counts.local_total | counts.local_free | counts.local_dinodes) == 0) co_return Result<>{};
  const Result<OfflineInode> master = co_await volume.system_file("statfs");
  // The mount, or fsck, reports a file that is lost.
  if (!master) co_return master.error().kind() == ErrorKind::device ? std::unexpected(master.error()) : Result<>{};
  if (seal_of(master->block(), master->number()) == Seal::broken)
    CO_TRY_VOID(co_await restore_counts(device, volume.geometry(), master->number(), counts, Undo::addition));
  if (local_statfs != counts.statfs_inode) co_return Result<>{};
  co_return co_await restore_counts(device, volume.geometry(), local_statfs, counts, Undo::clearing);
}

Task<Result<>> settle_totals(Executor& executor, const VolumeReader& volume, Logger log) {
  CO_TRY(const std::vector<OfflineJournal> journals, co_await find_journals(executor, volume));
  Result<> moved = co_await move_totals(executor, volume, journals, log);
  if (moved || moved.error().kind() != ErrorKind::corrupt) co_return moved;
  log.warning("Cannot update master statfs: {}", moved.error().describe());
  co_return Result<>{};
}

}  // namespace corral
