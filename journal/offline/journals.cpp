#include "journal/offline/journals.h"

#include <algorithm>
#include <map>
#include <utility>

#include <fmt/format.h>

#include "journal/offline/totals.h"

namespace corral {

using namespace ondisk;

namespace {

constexpr std::uint64_t kSmallestJournalBytes = 8 << 20;
constexpr std::uint64_t kLargestJournalBytes = 1 << 30;
/// Each reads up to a few MiB at a time, and a tool has no I/O scheduler to protect its heartbeat.
constexpr std::size_t kJournalsAtOnce = 16;

struct NamedFiles {
  std::vector<OfflineDirent> journals;  ///< of jindex
  std::vector<OfflineDirent> locals;    ///< of per_node
  BrokenSeals broken_seals;             ///< of jindex
};

/// ENOENT where there is no such name.
Result<BlockNo> find_name(const std::vector<OfflineDirent>& entries, std::string_view name) {
  auto entry = std::ranges::find(entries, name, &OfflineDirent::name);
  if (entry == entries.end()) return fail(ENOENT);
  return entry->inode;
}

Task<Result<NamedFiles>> list_files(const VolumeReader& volume, const OfflineInode& master,
                                    const OfflineInode& jindex) {
  NamedFiles files;
  CO_TRY(files.journals, co_await volume.list(jindex, &files.broken_seals));
  std::erase_if(files.journals, [](const OfflineDirent& entry) { return !entry.name.starts_with("journal"); });
  CO_TRY(OfflineInode per_node, co_await volume.find(master, "per_node"));
  CO_TRY(files.locals, co_await volume.list(per_node));
  co_return files;
}

/// A node that adds journals puts other directories in the places of these, and frees them: what is read meanwhile may
/// be neither.
Task<Result<NamedFiles>> list_files(const VolumeReader& volume) {
  for (;;) {
    CO_TRY(const OfflineInode master, co_await volume.read_inode(BlockNo(volume.superblock().master_dir.addr)));
    CO_TRY(const OfflineInode jindex, co_await volume.find(master, "jindex"));
    Result<NamedFiles> files = co_await list_files(volume, master, jindex);
    if (files || files.error().kind() == ErrorKind::device) co_return files;
    CO_TRY(const OfflineInode now, co_await volume.system_file("jindex"));
    if (now.number() == jindex.number()) co_return files;
  }
}

/// The journals without their maps.
Task<Result<std::vector<OfflineJournal>>> name_journals(const VolumeReader& volume) {
  CO_TRY(const NamedFiles files, co_await list_files(volume));
  std::vector<OfflineJournal> journals;
  for (std::uint32_t id = 0; id < files.journals.size(); ++id) {
    const std::string name = fmt::format("journal{}", id);
    Result<BlockNo> number = find_name(files.journals, name);
    if (!number) co_return fail_corrupt("jindex directory: no {} among {} journals", name, files.journals.size());
    Result<BlockNo> statfs = find_name(files.locals, fmt::format("statfs_change{}", id));
    if (!statfs) co_return fail_corrupt("per_node directory: no statfs_change{}", id);
    journals.push_back({JournalId(id), *number, {}, *statfs, files.broken_seals});
  }
  co_return journals;
}

Task<Result<OfflineJournal>> read_map(const VolumeReader& volume, OfflineJournal journal) {
  CO_TRY(const OfflineInode inode, co_await volume.read_inode(journal.inode));
  Result<JournalMap> map = co_await map_journal(volume, inode, &journal.broken_seals);
  if (!map) co_return std::unexpected(map.error().within(fmt::format("journal{}", journal.id.value)));
  journal.map = *std::move(map);
  co_return journal;
}

template <class T>
Task<void> await_into(Task<Result<T>> task, Result<T>& result) {
  result = co_await task;
}

/// Runs `read(journal)` for several journals at a time.
template <class T, class Read>
Task<std::vector<Result<T>>> read_each(Executor& executor, const std::vector<OfflineJournal>& journals, Read read) {
  std::vector<Result<T>> results(journals.size());
  Scope reads(executor);
  for (std::size_t i = 0; i < journals.size(); ++i) {
    if (reads.running() == kJournalsAtOnce) co_await reads.join();
    reads.spawn(await_into(read(journals[i]), results[i]));
  }
  co_await reads.join();
  co_return results;
}

}  // namespace

Task<Result<JournalMap>> map_journal(const VolumeReader& volume, const OfflineInode& inode, BrokenSeals* broken) {
  const std::uint64_t size = inode.size_bytes();
  if (size < kSmallestJournalBytes || size > kLargestJournalBytes || size % volume.geometry().block_size() != 0)
    co_return fail_corrupt("inode {}: {} bytes long, expected a journal of {} to {} bytes in whole blocks",
                           inode.number().value, size, kSmallestJournalBytes, kLargestJournalBytes);
  const std::uint64_t blocks = size >> volume.geometry().block_shift();
  CO_TRY(std::vector<FileExtent> extents, co_await volume.map(inode, FileBlock(blocks), broken));
  JournalMap map;
  for (const FileExtent& extent : extents) {
    if (extent.first.value != map.size_blocks()) break;
    map.append(extent.start, static_cast<std::uint32_t>(extent.length));
  }
  if (map.size_blocks() != blocks)
    co_return fail_corrupt("inode {}: journal with a hole at its block {}", inode.number().value, map.size_blocks());
  co_return map;
}

Task<Result<std::vector<OfflineJournal>>> find_journals(Executor& executor, const VolumeReader& volume) {
  CO_TRY(std::vector<OfflineJournal> journals, co_await name_journals(volume));
  auto mapped = co_await read_each<OfflineJournal>(executor, journals, std::bind_front(read_map, std::cref(volume)));
  for (OfflineJournal& journal : journals) {
    CO_TRY(journal, std::move(mapped[journal.id.value]));
  }
  co_return journals;
}

Task<std::vector<Result<JournalHead>>> find_heads(Executor& executor, const VolumeReader& volume,
                                                  const std::vector<OfflineJournal>& journals) {
  const auto search = [&](const OfflineJournal& journal) {
    return find_head({executor, volume.device(), volume.geometry(), journal.map});
  };
  co_return co_await read_each<JournalHead>(executor, journals, search);
}

Task<Result<std::uint32_t>> count_journals(const VolumeReader& volume) {
  CO_TRY(const std::vector<OfflineJournal> journals, co_await name_journals(volume));
  co_return static_cast<std::uint32_t>(journals.size());
}

Task<Result<std::vector<OfflineJournal>>> find_sound_journals(const VolumeReader& volume, bool& all) {
  std::vector<OfflineJournal> journals;
  auto files = co_await list_files(volume);
  all = files.has_value() && !files->journals.empty();
  if (!files && files.error().kind() == ErrorKind::device) co_return std::unexpected(files.error());
  for (std::uint32_t id = 0; files && id < files->journals.size(); ++id) {
    const Result<BlockNo> number = find_name(files->journals, fmt::format("journal{}", id));
    Result<OfflineInode> inode = fail(ENOENT);
    if (number) inode = co_await volume.read_inode(*number);
    Result<JournalMap> map = fail(ENOENT);
    if (inode) map = co_await map_journal(volume, *inode);
    if (map) {
      const Result<BlockNo> statfs = find_name(files->locals, fmt::format("statfs_change{}", id));
      journals.push_back({JournalId(id), *number, *std::move(map), statfs.value_or(BlockNo(0))});
      continue;
    }
    const Error& error = inode ? map.error() : inode.error();
    if (error.kind() == ErrorKind::device) co_return std::unexpected(error);
    all = false;
  }
  co_return journals;
}

std::vector<JournalMap> maps_of(const std::vector<OfflineJournal>& journals) {
  std::vector<JournalMap> maps;
  maps.reserve(journals.size());
  for (const OfflineJournal& journal : journals)
    maps.push_back(journal.map);
  return maps;
}

namespace {

struct ReplayOfAll {
  Executor& executor;
  const VolumeReader& volume;
  const OfflineReplayOptions& options;
  Logger& log;
  const std::vector<OfflineJournal>& journals;
  const std::vector<JournalMap>& maps;
  std::map<JournalId, ReplayReport> reports = {};
  bool noted = false;                           ///< the own journal says that there is work left
  std::map<JournalId, JournalHead> heads = {};  ///< of the journals that replay() has yet to see

  bool is_wanted(const OfflineJournal& journal) const { return !options.only || journal.id == *options.only; }
  Task<Result<>> look_at_all();
  Task<Result<>> replay(const OfflineJournal& journal, JournalEnd afterwards);
  Task<Result<>> prepare_replay(const OfflineJournal& journal, const JournalHead& head);
  Task<Result<>> note_work();
};

/// A search takes a dozen round trips, so all run at once. replay() repeats a failed one, and reports its error.
Task<Result<>> ReplayOfAll::look_at_all() {
  for (const OfflineJournal& journal : journals)
    if (options.before_reading && is_wanted(journal)) CO_TRY_VOID(co_await options.before_reading(journal.id));
  const auto found = co_await find_heads(executor, volume, journals);
  std::vector<JournalHead> all;
  for (const OfflineJournal& journal : journals) {
    const Result<JournalHead>& head = found[journal.id.value];
    if (!head) continue;
    heads.emplace(journal.id, *head);
    all.push_back(*head);
  }
  VolumeEpoch epoch = derive_epoch(all, options.only);
  epoch.has_older_writer &= options.only.has_value();
  for (const OfflineJournal& journal : journals) {
    if (const Result<> mapped = journal.broken_seals.check(epoch.value); !mapped && is_wanted(journal))
      co_return std::unexpected(mapped.error().within(fmt::format("journal{}", journal.id.value)));
  }
  if (options.on_epoch && all.size() == journals.size()) options.on_epoch(epoch);
  co_return Result<>{};
}

Task<Result<>> ReplayOfAll::replay(const OfflineJournal& journal, JournalEnd afterwards) {
  const auto known = heads.extract(journal.id);
  const bool only_reports = known && known.mapped().clean() && afterwards != JournalEnd::work_left_always;
  if (options.before_reading && !only_reports) CO_TRY_VOID(co_await options.before_reading(journal.id));
  ReplayJob job{.journal = {executor, volume.device(), volume.geometry(), journal.map},
                .id = journal.id,
                .inode = journal.inode,
                .volume_blocks = volume.volume_blocks(),
                .journals = maps,
                .local_statfs = journal.local_statfs,
                .dry_run = options.dry_run,
                .afterwards = afterwards,
                .log = log};
  if (only_reports || (known && !options.before_reading)) job.head = known.mapped();
  job.before_writing = std::bind_front(&ReplayOfAll::prepare_replay, this, std::cref(journal));
  CO_TRY(ReplayReport report, co_await replay_journal(std::move(job)));
  const bool work_left = report.head.has_work_left();
  // The own one may have been looked at before, when nothing was known to be dirty.
  reports.insert_or_assign(journal.id, std::move(report));
  // Its node still had to look for what dead nodes had left. It is gone, so the own journal has to say that now.
  if (options.own && !options.only && work_left) co_return co_await note_work();
  co_return Result<>{};
}

Task<Result<>> ReplayOfAll::prepare_replay(const OfflineJournal& journal, const JournalHead& head) {
  if (options.own && journal.id != *options.own) CO_TRY_VOID(co_await note_work());
  // Kernel GFS2 cannot have had the volume since that node died.
  if (options.in_use) co_return Result<>{};
  co_return co_await undo_interrupted_statfs_update(volume, volume.device(), journal.local_statfs, head);
}

/// Another journal is about to become clean, or has work left.
Task<Result<>> ReplayOfAll::note_work() {
  const auto own = std::ranges::find(journals, *options.own, &OfflineJournal::id);
  const auto looked_at = reports.find(*options.own);
  const bool was_dirty = looked_at != reports.end() && !looked_at->second.head.clean();
  if (std::exchange(noted, true) || was_dirty || own == journals.end()) co_return Result<>{};
  co_return co_await replay(*own, JournalEnd::work_left_always);
}

}  // namespace

Task<Result<std::vector<OfflineReplay>>> replay_offline(Executor& executor, const VolumeReader& volume,
                                                        OfflineReplayOptions options, Logger log) {
  CO_TRY(std::vector<OfflineJournal> journals, co_await find_journals(executor, volume));
  if (options.only && options.only->value >= journals.size())
    co_return fail(ENOENT, "no journal {}: the volume has {}, numbered from 0", options.only->value, journals.size());
  const std::vector<JournalMap> maps = maps_of(journals);
  if (options.on_mapped) std::ranges::for_each(maps, options.on_mapped);
  ReplayOfAll all{executor, volume, options, log, journals, maps};
  const bool needs_epoch = options.on_epoch || std::ranges::any_of(journals, [&all](const OfflineJournal& journal) {
                             return all.is_wanted(journal) && !journal.broken_seals.empty();
                           });
  if (needs_epoch || (!options.only && journals.size() > 1)) CO_TRY_VOID(co_await all.look_at_all());
  for (const OfflineJournal& journal : journals) {
    if (!all.is_wanted(journal) || all.reports.contains(journal.id)) continue;
    const bool work_left = options.leave_work || journal.id == options.own;
    CO_TRY_VOID(co_await all.replay(journal, work_left ? JournalEnd::work_left : JournalEnd::done));
  }
  std::vector<OfflineReplay> replays;
  for (OfflineJournal& journal : journals) {
    if (const auto report = all.reports.find(journal.id); report != all.reports.end())
      replays.push_back({std::move(journal), std::move(report->second)});
  }
  co_return replays;
}

}  // namespace corral
