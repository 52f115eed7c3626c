#include "fs/fsck/journal_pass.h"

#include <algorithm>

#include "base/counted.h"
#include "base/ondisk/checksum.h"
#include "base/ondisk/validate.h"
#include "journal/log_format.h"
#include "journal/log_salvage.h"
#include "journal/offline/totals.h"
#include "journal/replay.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::uint32_t kBlocksAtATime = 16;

/// A log header that was damaged from outside: the log itself never leaves one with a wrong hash, not even when a write
/// was cut off, for the hashed part lies within one sector.
Task<Result<std::optional<std::uint32_t>>> damaged_header(WorkingCopy& disk, const Geometry& geometry,
                                                          const JournalMap& map) {
  std::vector<std::byte> bytes(std::size_t{kBlocksAtATime} * geometry.block_size());
  for (std::uint32_t first = 0; first < map.size_blocks();) {
    const JournalMap::Run run = map.run_at(first);
    const std::uint32_t count = std::min(run.length, kBlocksAtATime);
    const std::span<std::byte> part(bytes.data(), std::size_t{count} * geometry.block_size());
    CO_TRY_VOID(co_await disk.fetch(geometry.offset_bytes(run.start), part));
    for (std::uint32_t i = 0; i < count; ++i) {
      const auto block = part.subspan(std::size_t{i} * geometry.block_size(), geometry.block_size());
      if (!has_meta_type(block, MetaType::log_header)) continue;
      const auto& header = view<LogHeader>(block);
      if (header.hash != log_header_hash(header) || header.block_number != first + i) co_return first + i;
    }
    first += count;
  }
  co_return std::nullopt;
}

class JournalPass {
 public:
  JournalPass(Executor& executor, WorkingCopy& disk, Device* device, Findings& findings, Logger log,
              SalvageDevice* salvage)
      : executor_(executor),
        disk_(disk),
        device_(device),
        findings_(findings),
        log_(std::move(log)),
        salvage_(salvage) {}
  Task<Result<JournalOutcome>> run(const std::vector<OfflineJournal>& journals);

 private:
  Task<Result<ReplayReport>> replay(const OfflineJournal& journal, Device& device, bool dry_run,
                                    const LogPlan* salvaged = nullptr);
  Task<Result<>> look_at(const OfflineJournal& journal);
  Task<Result<std::set<std::uint32_t>>> unreadable_blocks(const JournalMap& map);
  Task<Result<bool>> replay_dirty(const OfflineJournal& journal, JournalHead head);
  JournalAccess access(const OfflineJournal& journal) { return {executor_, disk_, reader_->geometry(), journal.map}; }

  Executor& executor_;
  WorkingCopy& disk_;
  Device* device_;
  Findings& findings_;
  Logger log_;
  SalvageDevice* salvage_;
  std::optional<VolumeReader> reader_;
  std::vector<JournalMap> maps_;
  JournalOutcome outcome_;
};

Task<Result<ReplayReport>> JournalPass::replay(const OfflineJournal& journal, Device& device, bool dry_run,
                                               const LogPlan* salvaged) {
  NullLogSink no_log;
  ReplayJob job{.journal = {executor_, device, reader_->geometry(), journal.map},
                .id = journal.id,
                .inode = journal.inode,
                .volume_blocks = reader_->volume_blocks(),
                .journals = maps_,
                .local_statfs = journal.local_statfs,
                .dry_run = dry_run,
                .salvaged = salvaged,
                .log = dry_run ? Logger(no_log) : log_};
  job.before_writing = [&](const JournalHead& head) {
    return undo_interrupted_statfs_update(*reader_, device, journal.local_statfs, head);
  };
  co_return co_await replay_journal(std::move(job));
}

/// Reads the whole journal once a bad sector is known, so that a disk with too many fails before any commit is dropped.
Task<Result<std::set<std::uint32_t>>> JournalPass::unreadable_blocks(const JournalMap& map) {
  std::set<std::uint32_t> blocks;
  if (salvage_ == nullptr || salvage_->bad_sectors().empty()) co_return blocks;
  BlockBytes bytes(reader_->geometry().block_size());
  for (std::uint32_t block = 0; block < map.size_blocks(); ++block) {
    const std::uint64_t offset = reader_->geometry().offset_bytes(map.block_at(block));
    CO_TRY_VOID(co_await disk_.fetch(offset, bytes));
    if (salvage_->has_bad_sector(offset, bytes.size())) blocks.insert(block);
  }
  co_return blocks;
}

/// False: declined.
Task<Result<bool>> JournalPass::replay_dirty(const OfflineJournal& journal, JournalHead head) {
  outcome_.dirty = true;
  const auto report = co_await replay(journal, disk_, true);
  if (!report && report.error().kind() == ErrorKind::device) co_return std::unexpected(report.error());
  CO_TRY(std::set<std::uint32_t> unreadable, co_await unreadable_blocks(journal.map));
  SalvagedLog salvaged;
  if (!report || !unreadable.empty()) {
    const WritableBlocks writable(reader_->volume_blocks(), reader_->geometry(), maps_);
    CO_TRY(salvaged, co_await salvage_log(access(journal), head, writable, std::move(unreadable)));
  }
  const bool whole = report && salvaged.lost_commits == 0;
  Finding finding{Kind::journal, journal.inode, {}, "replay it"};
  if (whole) {
    finding.problem = fmt::format("journal {} is dirty: {} blocks and {} revokes", journal.id.value,
                                  report->plan.blocks.size(), report->plan.revokes);
    if (report->plan.flipped_bits != 0)
      finding.problem += ", with " + counted(report->plan.flipped_bits, "flipped bit");
  } else {
    finding.problem =
        report ? fmt::format("journal {}: a commit has a bad sector", journal.id.value) : report.error().describe();
    finding.repair = fmt::format("replay the first {} of its {} commits; changes that are only in the others are lost",
                                 salvaged.kept_commits, salvaged.kept_commits + salvaged.lost_commits);
  }
  if (!findings_.add(finding)) co_return false;
  if (device_ != nullptr && salvage_ != nullptr) CO_TRY_VOID(co_await salvage_->check_still_bad());
  if (device_ != nullptr) CO_TRY_VOID(co_await disk_.commit([](std::uint64_t) { return false; }));
  Device& target = device_ != nullptr ? *device_ : disk_;
  const auto done = co_await replay(journal, target, false, whole ? nullptr : &salvaged.plan);
  outcome_.replayed = true;
  // The device was written behind the working copy's back.
  if (device_ != nullptr) disk_.drop_changes();
  if (!done) co_return std::unexpected(done.error());
  co_return true;
}

Task<Result<>> JournalPass::look_at(const OfflineJournal& journal) {
  const Result<JournalHead> head = co_await find_head(access(journal));
  if (head) outcome_.heads.emplace(journal.inode, *head);
  std::string problem;
  if (!head) {
    if (head.error().kind() == ErrorKind::device) co_return std::unexpected(head.error());
    problem = fmt::format("journal {}: {}", journal.id.value, head.error().describe());
  } else if (!head->found) {
    problem = fmt::format("journal {}: holds no log header", journal.id.value);
  } else {
    const Result<bool> sound = head->clean() ? true : co_await replay_dirty(journal, *head);
    if (!sound && sound.error().kind() == ErrorKind::device) co_return std::unexpected(sound.error());
    outcome_.declined |= sound && !*sound;
    if (sound && !*sound) co_return Result<>{};
    CO_TRY(const auto damaged, co_await damaged_header(disk_, reader_->geometry(), journal.map));
    if (!sound)
      problem = sound.error().describe();
    else if (damaged)
      problem = fmt::format("journal {}: the log header in its block {} is damaged", journal.id.value, *damaged);
    else
      outcome_.work_left |= head->clean() && head->has_work_left();
  }
  if (!problem.empty() && findings_.add({Kind::journal, journal.inode, problem,
                                         head ? "clear the journal, which holds nothing to replay"
                                              : "clear the journal; changes that are only there are lost"}))
    outcome_.to_clear.insert(journal.inode);
  co_return Result<>{};
}

Task<Result<JournalOutcome>> JournalPass::run(const std::vector<OfflineJournal>& journals) {
  CO_TRY(reader_, co_await VolumeReader::open(disk_));
  maps_ = maps_of(journals);
  for (const OfflineJournal& journal : journals)
    CO_TRY_VOID(co_await look_at(journal));
  co_return std::move(outcome_);
}

}  // namespace

Task<Result<JournalOutcome>> replay_journals(Executor& executor, WorkingCopy& disk, Device* device, Findings& findings,
                                             Logger log, std::vector<OfflineJournal> journals, SalvageDevice* salvage) {
  JournalPass pass(executor, disk, device, findings, std::move(log), salvage);
  co_return co_await pass.run(journals);
}

Task<Result<>> settle_replayed(Executor& executor, Device& target, Logger log) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(target));
  Result<> settled = co_await settle_totals(executor, volume, std::move(log));
  co_return settled || settled.error().kind() != ErrorKind::device ? Result<>{} : settled;
}

Task<Result<JournalOutcome>> replay_in_memory(Executor& executor, WorkingCopy& disk, Findings& findings,
                                              SalvageDevice* salvage) {
  bool all = true;
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(disk));
  CO_TRY(std::vector<OfflineJournal> journals, co_await find_sound_journals(reader, all));
  NullLogSink no_log;
  CO_TRY(JournalOutcome outcome,
         co_await replay_journals(executor, disk, nullptr, findings, Logger(no_log), std::move(journals), salvage));
  if (outcome.replayed) CO_TRY_VOID(co_await settle_replayed(executor, disk, Logger(no_log)));
  co_return outcome;
}

Task<Result<>> clear_journal(Volume& volume, const VolumeReader& reader, BlockNo inode, JournalId id,
                             BlockNo local_statfs, BlockNo local_quota) {
  CO_TRY(const OfflineInode file, co_await reader.read_inode(inode));
  CO_TRY(const JournalMap map, co_await map_journal(reader, file));
  const auto lineage = volume.lineages.find(inode);
  for (std::uint32_t i = 0; i < map.size_blocks(); ++i) {
    LogHeaderFields fields;
    fields.journal = id;
    fields.journal_inode = inode;
    fields.sequence = i;
    fields.flags = kLogHeadUnmount | kLogHeadUserspace;
    fields.tail = i;
    fields.block = i;
    fields.extras.statfs_inode = local_statfs;
    fields.extras.quota_inode = local_quota;
    fields.mark.lineage = lineage != volume.lineages.end() ? lineage->second : kLostLineage;
    const AlignedBuffer block = encode_log_header(volume.geometry, map, fields);
    volume.write_data(map.block_at(i), block.span());
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
