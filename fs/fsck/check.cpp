#include "fs/fsck/check.h"

#include <algorithm>

#include "fs/fsck/bad_sector_pass.h"
#include "fs/fsck/cluster_area_pass.h"
#include "fs/fsck/damage_pass.h"
#include "fs/fsck/dinode_mend.h"
#include "fs/fsck/directory_pass.h"
#include "fs/fsck/directory_rebuild.h"
#include "fs/fsck/duplicate_pass.h"
#include "fs/fsck/group_pass.h"
#include "fs/fsck/inode_pass.h"
#include "fs/fsck/journal_pass.h"
#include "fs/fsck/link_pass.h"
#include "fs/fsck/seal_pass.h"
#include "fs/fsck/superblock_pass.h"
#include "fs/fsck/system_pass.h"
#include "fs/fsck/totals_pass.h"
#include "journal/offline/volume_epoch.h"
#include "journal/offline/volume_size.h"

namespace corral::fsck {

namespace {

/// Inodes, blocks and names: each inode is listed, and each name looked up, only where the sums over all show that
/// something is wrong.
Task<Result<>> check_tree(Volume& volume, bool list_inodes) {
  const std::uint64_t found_before = volume.findings.count();
  CO_TRY_VOID(co_await check_inodes(volume));
  const bool whole =
      volume.findings.count() == found_before && volume.duplicates.empty() && volume.damaged_directories.empty();
  if (whole && !list_inodes && accept_names(volume)) co_return Result<>{};
  CO_TRY_VOID(co_await list_all_inodes(volume));
  CO_TRY_VOID(co_await clear_stray_system_flags(volume));
  CO_TRY_VOID(co_await ensure_top_directories(volume));
  CO_TRY_VOID(co_await rebuild_directories(volume));
  CO_TRY_VOID(co_await separate_duplicates(volume));
  co_return co_await check_directories(volume);
}

Task<Result<>> check_structures(Volume& volume, SystemRepairs repairs, bool list_inodes) {
  CO_TRY(repairs.index, co_await load_groups(volume, GroupPurpose::repair));
  CO_TRY_VOID(co_await check_tree(volume, list_inodes));
  co_return co_await check_system_files(volume, std::move(repairs));
}

bool is_unchanged(const WorkingCopy& repaired, const ondisk::Geometry& geometry, const JournalMap& journal) {
  for (std::uint32_t done = 0; done < journal.size_blocks();) {
    const JournalMap::Run run = journal.run_at(done);
    if (repaired.changes(geometry.offset_bytes(run.start), std::uint64_t{run.length} * geometry.block_size()))
      return false;
    done += run.length;
  }
  return true;
}

/// The journals of a repaired volume whose blocks were theirs before: others are new, or were emptied.
Task<Result<std::vector<OfflineJournal>>> old_journals(WorkingCopy& repaired) {
  bool all = true;
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(repaired));
  CO_TRY(std::vector<OfflineJournal> journals, co_await find_sound_journals(reader, all));
  std::vector<OfflineJournal> old;
  for (OfflineJournal& journal : journals)
    if (is_unchanged(repaired, reader.geometry(), journal.map)) old.push_back(std::move(journal));
  co_return old;
}

class Check {
 public:
  Check(Executor& executor, Device& device, Findings& findings, CheckOptions& options, Logger log)
      : executor_(executor),
        device_(device),
        findings_(findings),
        options_(options),
        log_(std::move(log)),
        disk_(executor, device_) {}

  Task<Result<CheckReport>> run();

 private:
  struct FoundJournals {
    std::vector<OfflineJournal> sound;
    bool all_named = true;
  };
  Task<Result<>> passes();
  Task<Result<std::optional<FoundJournals>>> look_at_system_files();
  Task<Result<>> restore_flips_of(ondisk::Geometry geometry, ondisk::Epoch epoch);
  Task<Result<FlipTrial>> try_flips(ondisk::Geometry geometry, FlipView::Choose is_restored);
  void open_volume(const ondisk::Superblock& superblock, const JournalOutcome& journals, bool has_all_heads);
  Task<Result<>> finish_seals();
  Task<Result<>> check_size();
  Task<Result<>> verify_superblock(const ondisk::Superblock& superblock);
  Task<Result<>> find_nameless_journals(const ondisk::Superblock& superblock, std::vector<OfflineJournal>& journals);
  Task<Result<>> commit();

  Executor& executor_;
  SalvageDevice device_;
  Findings& findings_;
  CheckOptions& options_;
  Logger log_;
  WorkingCopy disk_;
  std::optional<Volume> volume_;  ///< once there is a superblock
  std::vector<BadRange> to_rewrite_;
  bool replayed_ = false;
  bool restores_flips_ = true;  ///< only once, and not in a trial
  CheckReport report_;
};

/// What is in the journals has to be in its place before anything is repaired, and which inodes are journals is known
/// where the names are whole: so these are repaired first in a copy that is thrown away.
Task<Result<>> Check::find_nameless_journals(const ondisk::Superblock& superblock,
                                             std::vector<OfflineJournal>& journals) {
  Findings unreported([](const Finding&) { return Outcome::repaired; });
  WorkingCopy trial(executor_, disk_);
  Volume volume(trial, unreported, [](auto, auto, auto) {}, superblock);
  const Result<> repaired = co_await check_structures(volume, {}, false);
  Result<std::vector<OfflineJournal>> found = std::move(journals);
  if (repaired) found = co_await old_journals(trial);
  co_await trial.close();
  if (!found) co_return std::unexpected(found.error());
  journals = *std::move(found);
  co_return repaired || repaired.error().kind() != ErrorKind::device ? Result<>{} : repaired;
}

Task<Result<>> Check::check_size() {
  if (options_.truncate) co_return Result<>{};
  const Result<> holds = co_await check_device_holds_volume(disk_);
  if (holds || holds.error().kind() == ErrorKind::device) co_return holds;
  co_return fail(ENXIO,
                 "{}. Nothing was repaired. If the end of the device is permanently lost, --truncate discards it",
                 holds.error().describe());
}

/// A replay writes a rebuilt superblock, so the volume that it leads to must be proven first.
Task<Result<>> Check::verify_superblock(const ondisk::Superblock& superblock) {
  CO_TRY_VOID(co_await check_size());
  Findings unreported([](const Finding&) { return Outcome::repaired; });
  Volume volume(disk_, unreported, [](auto, auto, auto) {}, superblock);
  CO_TRY_VOID(co_await load_groups(volume, GroupPurpose::repair));
  co_return Result<>{};
}

/// A check of the volume as it is now, of which nothing is told or kept.
Task<Result<FlipTrial>> Check::try_flips(ondisk::Geometry geometry, FlipView::Choose is_restored) {
  FlipTrial trial;
  Findings findings([&trial](const Finding& finding) {
    // A dirty journal is no fault.
    if (finding.kind != Kind::checksum && finding.kind != Kind::journal)
      trial.faults.emplace(finding.kind, finding.block);
    return Outcome::told;
  });
  FlipView view(disk_, geometry, std::move(is_restored));
  CheckOptions options{.truncate = options_.truncate, .progress = options_.progress};
  NullLogSink no_log;
  Check check(executor_, view, findings, options, Logger(no_log));
  check.restores_flips_ = false;
  const Result<CheckReport> report = co_await check.run();
  if (!report && report.error().kind() == ErrorKind::device) co_return std::unexpected(report.error());
  if (!report || !check.volume_) {
    trial.faults.emplace(Kind::superblock, BlockNo());
    co_return trial;
  }
  trial.broken = check.volume_->broken_seals;
  for (const auto& [block, flip] : Flips(view.flips())) {
    const BlockMap& map = check.volume_->map;
    if (map.contains(block) && map.use(block) == Use::none) continue;
    trial.flips.emplace(block, flip);
    CO_TRY(const BlockBytes restored, co_await check.volume_->read_data(block));
    if (is_in_impossible_goal(*check.volume_, restored, flip.bit)) trial.faults.emplace(Kind::dinode, block);
  }
  co_return trial;
}

Task<Result<>> Check::restore_flips_of(ondisk::Geometry geometry, ondisk::Epoch epoch) {
  restores_flips_ = false;
  return restore_flips(disk_, findings_, geometry, epoch, std::bind_front(&Check::try_flips, this, geometry));
}

/// The first passes read these blocks before the epoch is known, so their flips are restored beforehand. Returns the
/// journals if there was no flip.
Task<Result<std::optional<Check::FoundJournals>>> Check::look_at_system_files() {
  const Result<VolumeReader> plain = co_await VolumeReader::open(disk_);
  if (!plain || !restores_flips_) co_return std::nullopt;
  FlipView view(disk_, plain->geometry(), [](BlockNo, const Flip&) { return true; });
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(view));
  // The passes report what is wrong with them.
  static_cast<void>(co_await reader.read_inode(BlockNo(reader.superblock().root_dir.addr)));
  static_cast<void>(co_await end_by_rindex(view));
  FoundJournals found;
  CO_TRY(found.sound, co_await find_sound_journals(reader, found.all_named));
  if (view.flips().empty()) co_return found;
  const Result<VolumeEpoch> epoch = co_await read_epoch(executor_, view);
  if (!epoch && epoch.error().kind() == ErrorKind::device) co_return std::unexpected(epoch.error());
  if (epoch && std::ranges::any_of(view.flips(), [&](const auto& flip) { return flip.second.epoch == epoch->value; }))
    CO_TRY_VOID(co_await restore_flips_of(reader.geometry(), epoch->value));
  co_return std::nullopt;
}

void Check::open_volume(const ondisk::Superblock& superblock, const JournalOutcome& journals, bool has_all_heads) {
  Volume& volume =
      volume_.emplace(disk_, findings_, options_.progress ? options_.progress : [](auto, auto, auto) {}, superblock);
  volume.mount_frees_unlinked = journals.work_left && !journals.dirty;
  std::vector<JournalHead> heads;
  for (const auto& [inode, head] : journals.heads) {
    volume.lineages.emplace(inode, head.mark.lineage);
    heads.push_back(head);
  }
  if (!has_all_heads) return;
  volume.epoch = derive_epoch(heads).value;
  if (restores_flips_) volume.on_flip = [this] { return restore_flips_of(volume_->geometry, volume_->epoch); };
}

/// The repairs may have brought a lost journal back, and with it the epoch.
Task<Result<>> Check::finish_seals() {
  if (!volume_->epoch && !volume_->broken_seals.empty()) {
    const Result<VolumeEpoch> epoch = co_await read_epoch(executor_, disk_);
    if (!epoch && epoch.error().kind() == ErrorKind::device) co_return std::unexpected(epoch.error());
    if (epoch) volume_->epoch = epoch->value;
  }
  co_return co_await check_seals(*volume_);
}

/// The size is checked again whenever a step may have uncovered more of the volume: a rebuilt superblock, or a journal
/// that holds the rindex of a volume that has just grown.
Task<Result<>> Check::passes() {
  CO_TRY(std::optional<FoundJournals> seen, co_await look_at_system_files());
  CO_TRY_VOID(co_await check_size());
  CO_TRY(const ondisk::Superblock superblock, co_await check_superblock(disk_, findings_, options_.unattended));
  if (findings_.count() > 0) CO_TRY_VOID(co_await verify_superblock(superblock));
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(disk_));
  if (!seen || findings_.count() > 0) {
    seen.emplace();
    CO_TRY(seen->sound, co_await find_sound_journals(reader, seen->all_named));
  }
  const bool all_named = seen->all_named;
  std::vector<OfflineJournal> found = std::move(seen->sound);
  const std::size_t named = found.size();
  if (!all_named) CO_TRY_VOID(co_await find_nameless_journals(superblock, found));
  if (options_.before_writing) CO_TRY_VOID(co_await options_.before_writing(reader.geometry(), maps_of(found)));
  CO_TRY(JournalOutcome journals, co_await replay_journals(executor_, disk_, options_.write ? &device_ : nullptr,
                                                           findings_, log_, std::move(found), &device_));
  replayed_ = journals.replayed;
  // Zeros in place of a bad sector of that journal would later be replayed as if they were intact.
  if (journals.declined && !device_.bad_sectors().empty()) co_return fail(ECANCELED);
  if (journals.dirty) CO_TRY_VOID(co_await check_size());
  open_volume(superblock, journals, all_named && journals.heads.size() == named);
  Volume& volume = *volume_;
  report_.blocks = volume.blocks;
  const bool at_ease = (findings_.count() == 0 || journals.to_clear.empty()) && device_.bad_sectors().empty();
  if (options_.only_journals && !journals.dirty && all_named && at_ease) {
    if (!co_await has_recorded_damage(reader)) co_return Result<>{};
  }
  CO_TRY_VOID(co_await check_structures(volume, {.index = {}, .journals_to_clear = std::move(journals.to_clear)},
                                        options_.list_inodes));
  CO_TRY_VOID(co_await check_cluster_area(volume));
  CO_TRY_VOID(co_await reconnect_orphans(volume));
  CO_TRY_VOID(co_await check_links(volume));
  CO_TRY_VOID(co_await check_groups(volume));
  CO_TRY_VOID(co_await check_statfs(volume));
  CO_TRY_VOID(co_await finish_seals());
  co_await disk_.close();
  CO_TRY(to_rewrite_, co_await report_bad_sectors(executor_, device_, volume));
  report_.inodes = volume.map.count(Use::dinode);
  report_.directories = volume.inodes.directories().size();
  co_return Result<>{};
}

/// First the new blocks, so that no pointer leads to an unwritten one after a power failure. Then what is found by
/// following pointers, and then what follows from it.
Task<Result<>> Check::commit() {
  auto in_header = [this](std::uint64_t offset) {
    return volume_->map.group_with_header(BlockNo(offset >> volume_->geometry.block_shift())) != nullptr;
  };
  CO_TRY_VOID(co_await device_.check_still_bad());
  CO_TRY_VOID(co_await rewrite_bad_sectors(device_, std::move(to_rewrite_), findings_, log_));
  const auto is_new = [this](std::uint64_t offset) {
    return volume_->map.is_new(BlockNo(offset >> volume_->geometry.block_shift()));
  };
  CO_TRY_VOID(co_await disk_.write_ahead(is_new));
  CO_TRY_VOID(co_await disk_.commit(in_header));
  if (!replayed_) co_return Result<>{};
  co_return co_await settle_replayed(executor_, device_, log_);
}

Task<Result<CheckReport>> Check::run() {
  Result<> done = co_await passes();
  if (!done && done.error().code() == ECANCELED) {
    report_.complete = false;
    done = {};
  }
  if (done && options_.write && volume_) done = co_await commit();
  if (done && options_.write && report_.complete && findings_.remaining() == 0)
    done = co_await clear_recorded_damage(device_);
  co_await disk_.close();
  if (!done) co_return std::unexpected(done.error());
  report_.findings = findings_.count();
  report_.remaining = findings_.remaining();
  report_.bytes_read = disk_.bytes_read();
  co_return report_;
}

}  // namespace

Task<Result<CheckReport>> check_volume(Executor& executor, Device& device, Findings& findings, CheckOptions options,
                                       Logger log) {
  Check check(executor, device, findings, options, std::move(log));
  co_return co_await check.run();
}

}  // namespace corral::fsck
