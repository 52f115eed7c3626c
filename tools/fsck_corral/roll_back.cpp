#include "tools/fsck_corral/roll_back.h"

#include <algorithm>
#include <ranges>
#include <unordered_map>

#include "base/memory/aligned_buffer.h"
#include "base/quoted.h"
#include "dlm/cluster/area/area_format.h"
#include "fs/fsck/salvage_device.h"

namespace corral::undo {

namespace {

/// The rollback holds a slot of the cluster area, and that may be one which the repair has rewritten.
bool is_slot_of_tool(std::span<const std::byte> unit) {
  std::vector<std::byte> record(cluster::kRecordBytes);
  std::ranges::copy(unit, record.begin());
  if (!cluster::is_area_record(record)) return false;
  for (std::uint32_t id = 0; id < cluster::kSlots; ++id)
    if (const auto slot = cluster::decode_slot(record, NodeId(id))) return slot->alone;
  return false;
}

class RollBack {
 public:
  RollBack(Device& device, const UndoFile& file) : disk_(device), file_(file), buffer_(kMostExtentBytes, false) {}

  Task<Result<RollBackReport>> verify();
  Task<Result<>> revert();

 private:
  /// A unit that the repair writes.
  struct Unit {
    Hash found = 0;     ///< on the disk
    Hash reverted = 0;  ///< after the writes that were traced so far are reverted
    Hash original = 0;  ///< before the earliest of these writes
    bool is_exempt = false;
  };

  Result<> list_records();
  Task<Result<ReadSpan>> read_extent(const Record& record);
  Task<Result<>> trace(const Record& write);
  Task<Result<>> check_identity(const Record& identity);
  Task<Result<>> revert(const Record& write);
  std::unexpected<Error> changed(std::uint64_t offset_bytes) const;

  fsck::SalvageDevice disk_;
  const UndoFile& file_;
  AlignedBuffer buffer_;
  std::vector<Record> identity_;
  std::vector<std::uint64_t> writes_;              ///< their positions in the file
  std::unordered_map<std::uint64_t, Unit> units_;  ///< by offset
  RollBackReport report_;
};

Result<> RollBack::list_records() {
  const DeviceGeometry& geometry = disk_.geometry();
  for (std::uint64_t next = UndoFile::begin(); next < file_.end();) {
    const std::uint64_t position = next;
    TRY(Record record, file_.read(next));
    if (record.offset_bytes > geometry.size_bytes || record.size_bytes > geometry.size_bytes - record.offset_bytes)
      return fail(ESTALE, "{} belongs to another volume, which is larger than this device", escaped(file_.path()));
    if ((record.offset_bytes | record.size_bytes) % geometry.sector_bytes != 0)
      return fail(EINVAL, "{} was written on a device with smaller sectors", escaped(file_.path()));
    if (record.is_write())
      writes_.push_back(position);
    else
      identity_.push_back(std::move(record));
  }
  return {};
}

Task<Result<ReadSpan>> RollBack::read_extent(const Record& record) {
  const ReadSpan bytes = buffer_.span().first(record.size_bytes);
  CO_TRY_VOID(co_await disk_.read(record.offset_bytes, bytes));
  co_return bytes;
}

/// Does to the hashes in units_ what revert() will do to the disk.
Task<Result<>> RollBack::trace(const Record& write) {
  CO_TRY(const ReadSpan bytes, co_await read_extent(write));
  const std::vector<Hash> found = hash_units(bytes);
  const std::vector<Hash> before = hash_units(write.before);
  bool has_landed = false;
  for (std::size_t i = 0; i < found.size(); ++i) {
    const std::uint64_t offset = write.offset_bytes + i * kUnitBytes;
    Unit& unit = units_.try_emplace(offset, Unit{.found = found[i], .reverted = found[i]}).first->second;
    const bool is_bad = disk_.has_bad_sector(offset - offset % disk_.geometry().sector_bytes, 1);
    if (unit.reverted == write.hashes[i] || is_bad) unit.reverted = before[i];
    unit.original = before[i];
    unit.is_exempt |= unit.reverted != unit.original && is_slot_of_tool(bytes.subspan(i * kUnitBytes, kUnitBytes));
    has_landed |= !is_bad;
    if (write.type == RecordType::write_over_bad_sectors) unit.found = before[i];
  }
  if (write.type != RecordType::write_over_bad_sectors || !has_landed) co_return Result<>{};
  const bool in_journal = std::ranges::any_of(identity_, [&write](const Record& extent) {
    return extent.type == RecordType::journal && extent.offset_bytes < write.offset_bytes + write.size_bytes &&
           write.offset_bytes < extent.offset_bytes + extent.size_bytes;
  });
  report_.lost.push_back({write.offset_bytes, write.size_bytes, in_journal});
  co_return Result<>{};
}

std::unexpected<Error> RollBack::changed(std::uint64_t offset_bytes) const {
  return fail(ESTALE,
              "the volume was mounted or changed after the repair (near byte {}), so a rollback would corrupt it",
              offset_bytes);
}

Task<Result<>> RollBack::check_identity(const Record& identity) {
  CO_TRY(const ReadSpan bytes, co_await read_extent(identity));
  std::vector<Hash> hashes = hash_units(bytes);
  for (std::size_t i = 0; i < hashes.size(); ++i)
    if (const auto unit = units_.find(identity.offset_bytes + i * kUnitBytes); unit != units_.end())
      hashes[i] = unit->second.reverted;
  if (combine(hashes) == identity.hashes.front()) co_return Result<>{};
  if (disk_.has_bad_sector(identity.offset_bytes, identity.size_bytes))
    co_return fail_device(EIO, "the volume cannot be verified, because it has a bad sector near byte {}",
                          identity.offset_bytes);
  if (identity.type == RecordType::journal) co_return changed(identity.offset_bytes);
  co_return fail(ESTALE, "{} belongs to another volume, or the superblock was changed after the repair",
                 escaped(file_.path()));
}

Task<Result<RollBackReport>> RollBack::verify() {
  CO_TRY_VOID(list_records());
  for (std::uint64_t position : std::views::reverse(writes_)) {
    CO_TRY(const Record write, file_.read(position));
    CO_TRY_VOID(co_await trace(write));
  }
  for (const Record& identity : identity_)
    CO_TRY_VOID(co_await check_identity(identity));
  for (const auto& [offset, unit] : units_) {
    if (unit.is_exempt) continue;
    if (unit.reverted != unit.original) co_return changed(offset);
    if (unit.found != unit.original) report_.reverted_bytes += kUnitBytes;
  }
  std::ranges::sort(report_.lost, {}, &LostRange::offset_bytes);
  co_return report_;
}

/// Writes only the sectors that change, because their neighbours may be bad, or hold this tool's slot.
Task<Result<>> RollBack::revert(const Record& write) {
  CO_TRY(const ReadSpan bytes, co_await read_extent(write));
  const std::vector<Hash> found = hash_units(bytes);
  const std::size_t sector = disk_.geometry().sector_bytes;
  std::vector<bool> changes(bytes.size() / sector);
  for (std::size_t at = 0; at < bytes.size(); at += kUnitBytes) {
    const bool is_bad = disk_.has_bad_sector(write.offset_bytes + at - at % sector, 1);
    if (!is_bad && found[at / kUnitBytes] != write.hashes[at / kUnitBytes]) continue;
    // A sector that the repair has changed and changed back is left alone, so that a repeated rollback redoes nothing.
    if (!is_bad && found[at / kUnitBytes] == units_.at(write.offset_bytes + at).original) continue;
    const auto before = std::span(write.before).subspan(at, kUnitBytes);
    if (!is_bad && std::ranges::equal(before, bytes.subspan(at, kUnitBytes))) continue;
    std::ranges::copy(before, bytes.subspan(at).begin());
    changes[at / sector] = true;
  }
  for (std::size_t first = 0, end = 0; first < changes.size(); first = end) {
    while (end < changes.size() && changes[end] == changes[first])
      ++end;
    if (!changes[first]) continue;
    CO_TRY_VOID(co_await disk_.write(write.offset_bytes + first * sector,
                                     bytes.subspan(first * sector, (end - first) * sector), WriteMode::cached));
  }
  co_return Result<>{};
}

Task<Result<>> RollBack::revert() {
  for (std::uint64_t position : std::views::reverse(writes_)) {
    CO_TRY(const Record write, file_.read(position));
    if (write.type == RecordType::write) CO_TRY_VOID(co_await revert(write));
    if (write.follows_flush) CO_TRY_VOID(co_await disk_.flush());
  }
  co_return co_await disk_.flush();
}

}  // namespace

Task<Result<RollBackReport>> roll_back(Device& device, const UndoFile& file, bool dry_run) {
  RollBack rollback(device, file);
  const Result<RollBackReport> report = co_await rollback.verify();
  if (!report) co_return fail(report.error().code(), "{}. Nothing was written", report.error().describe());
  if (dry_run) co_return report;
  if (const Result<> done = co_await rollback.revert(); !done)
    co_return fail(done.error().code(), "{}. The rollback is incomplete: run it again before you mount the volume",
                   done.error().describe());
  co_return report;
}

}  // namespace corral::undo
