#include "fs/core/filesystem.h"

#include <array>
#include <cstdlib>

#include "base/ondisk/cluster_file.h"
#include "fs/core/file_maps.h"
#include "fs/core/filesystem_callbacks.h"
#include "fs/core/idle_glocks.h"
#include "fs/core/projects.h"
#include "fs/core/space/quota_table.h"
#include "fs/core/space/shared_totals.h"
#include "fs/core/space/statfs_counters.h"
#include "fs/core/unsynced_inodes.h"
#include "journal/offline/totals.h"
#include "journal/offline/volume_reader.h"

namespace corral {

namespace {
/// GFS2_RENAME_LOCK
constexpr std::uint64_t kRenameGlock = 1;
/// Other nodes wait for a replay, which may need one command for each block: 3.4 s at 3,000 IOPS.
constexpr std::uint32_t kMostReplayedBlocks = 10'240;

std::string fsid(const ondisk::SuperblockInfo& superblock, const MountOptions& options, JournalId journal) {
  const std::string& table = options.lock_table.empty() ? superblock.lock_table : options.lock_table;
  return fmt::format("fsid={}.{}: ", table.empty() ? "corral" : table, journal.value);
}

EpochWatch::Options epoch_options(const Filesystem::Environment& environment, const MountOptions& options) {
  const bool writes = !options.read_only && !options.spectator;
  return {.own = writes ? std::optional(environment.journal) : std::nullopt,
          .is_shared = environment.lock_space != nullptr || options.spectator};
}

void add_journal(const JournalMap& map, SystemExtents& system) {
  for (const JournalMap::Extent& extent : map.extents())
    system.add(extent.start, extent.length);
}

Task<Result<>> add_cluster_area(const VolumeReader& reader, SystemExtents& system) {
  const Result<OfflineInode> file = co_await reader.system_file(std::string(ondisk::kClusterFileName));
  if (!file) co_return file.error().code() == ENOENT ? Result<>{} : std::unexpected(file.error());
  CO_TRY(const auto extents, co_await reader.map(*file, FileBlock(reader.geometry().blocks_for(file->size_bytes()))));
  for (const FileExtent& extent : extents)
    system.add(extent.start, extent.length);
  co_return Result<>{};
}
}  // namespace

Filesystem::Filesystem(Environment environment, MountOptions options, ondisk::SuperblockInfo superblock)
    : environment_(std::move(environment)),
      options_(std::move(options)),
      superblock_(std::move(superblock)),
      device_(environment_.executor, environment_.device),
      epoch_(environment_.executor, device_, epoch_options(environment_, options_),
             Logger(environment_.log, fsid(superblock_, options_, environment_.journal))),
      cache_(environment_.executor, device_, superblock_.geometry, options_.metadata_bytes()),
      glocks_(environment_.executor, environment_.lock_space),
      volume_{.executor = environment_.executor,
              .clock = environment_.executor.clock(),
              .device = device_,
              .log = Logger(environment_.log, fsid(superblock_, options_, environment_.journal)),
              .options = options_,
              .geometry = superblock_.geometry,
              .cache = cache_,
              .glocks = glocks_,
              .random = Random(environment_.random_seed),
              .formal_number_offset = Random(~environment_.random_seed).next(),
              .withdraw_reason = {},
              .on_withdraw = {}},
      operations_(*this),
      maps_(std::make_unique<FileMaps>(*this)),
      projects_(std::make_unique<Projects>(*this)),
      recovery_work_(std::make_unique<RecoveryWork>(*this, environment_.journal)) {
  glocks_.set_idle_limit_bytes(options_.metadata_bytes() / 2);
  rename_glock_ = glocks_.get(GlockType::nondisk, kRenameGlock);
  volume_.on_withdraw = [this](const Error& reason) { withdrawn(reason); };
  volume_.epoch = [this] { return epoch_.for_sealing(); };
  cache_.is_current_epoch = [this](ondisk::Epoch in_seal) { return epoch_.is_current(in_seal); };
  inodes_ = std::make_unique<InodeTable>(volume_);
  allocator_ = std::make_unique<Allocator>(volume_);
  tree_ = std::make_unique<MetadataTree>(volume_, *allocator_);
  directories_ = std::make_unique<Directories>(volume_, *allocator_, *tree_);
  ahead_ = std::make_unique<InodesAhead>(volume_, *directories_);
  data_ = std::make_unique<FileData>(volume_, *allocator_, *tree_, options_.dirty_data_bytes());
  attributes_ = std::make_unique<ExtendedAttributes>(volume_, *allocator_, superblock_.fs_format);
  freezer_ = std::make_unique<Freezer>(volume_, environment_.journal, [this] { return write_what_is_waiting(); });
  reclaimer_ = std::make_unique<Reclaimer>(*this);
  idle_glocks_ = std::make_unique<IdleGlocks>(volume_, *inodes_);
}

bool Filesystem::in_group(const Caller& caller, std::uint32_t gid) const {
  return caller.gid == gid || (environment_.in_additional_groups && environment_.in_additional_groups(caller, gid));
}

Filesystem::~Filesystem() {
  // What still runs holds glocks, inodes and blocks: it goes first, then what it held, downwards.
  stop_watching();
  unsynced_.reset();
  idle_glocks_.reset();
  glocks_.abandon();
  maps_->abandon();
  freezer_.reset();
  ahead_.reset();
  recovery_work_.reset();
  reclaimer_.reset();
  data_.reset();
  journal_.reset();
  allocator_.reset();
  root_ = nullptr;
  inodes_->discard_all();
  cache_.discard_all();
}

Task<Result<std::unique_ptr<Filesystem>>> Filesystem::mount(Environment environment, MountOptions options) {
  CO_TRY(VolumeReader reader,
         co_await VolumeReader::open(environment.handover ? *environment.handover->layout : environment.device));
  const std::string protocol =
      options.lock_protocol.empty() ? reader.superblock().lock_protocol : options.lock_protocol;
  if (protocol != "lock_nolock" && environment.lock_space == nullptr) {
    co_return fail(EINVAL,
                   "{}: the volume belongs to a cluster of another kind (lock protocol {}); unmount it everywhere, and "
                   "then \"corral adopt {}\" makes it a Corral cluster volume, or -o lockproto=lock_nolock mounts it "
                   "on this node alone",
                   environment.device.name(), protocol, environment.device.name());
  }
  if (environment.device.geometry().read_only && !options.read_only) {
    co_return fail(EROFS, "{}: the device is read-only; mount with -o ro", environment.device.name());
  }
  std::unique_ptr<Filesystem> filesystem(new Filesystem(environment, std::move(options), reader.superblock()));
  Result<> opened = co_await filesystem->open();
  filesystem->environment_.handover.reset();
  if (!opened) {
    co_await filesystem->abandon_mount();
    co_return std::unexpected(opened.error().within(environment.device.name()));
  }
  co_return filesystem;
}

Task<Result<>> Filesystem::open() {
  CO_TRY_VOID(co_await join_cluster());
  CO_TRY(const Replayed replayed, co_await replay_journals());
  if (!options_.read_only && !options_.spectator) open_journal(*replayed.own);
  CO_TRY(root_, inodes_->get(root(), superblock_.root_dir.formal_ino));
  CO_TRY_VOID(co_await read_ahead(root_));
  CO_TRY(Allocator::SystemFiles files, co_await open_system_files());
  CO_TRY_VOID(co_await allocator_->open(std::move(files)));
  inodes_->on_project_seen = [this] { return projects_->open(); };
  CO_TRY_VOID(co_await projects_->open());
  CO_TRY(LockedInode locked, co_await inodes_->lock(root_, GlockMode::shared));
  if (!locked.is_directory()) co_return fail_corrupt("the root inode {} is not a directory", root().value);
  locked.release();
  if (journal_ != nullptr) {
    allocator_->before_no_space = [this] { return reclaimer_->finished(); };
    allocator_->on_unlinked_found = [this](std::span<const BlockNo> found) { reclaimer_->found(found); };
    CO_TRY(const GlockHolder changing, co_await freezer_->enter());
    CO_TRY_VOID(co_await journal_->show_use());
    // After an upgrade the epoch is the predecessor's, which may have been old.
    if (!epoch_.for_sealing() || environment_.handover) epoch_.settle();
    // Applications are paused during an upgrade, and the statfs counters can wait.
    if (replayed.work_left && !environment_.handover) co_await recovery_work_->merge_deltas_of_dead_nodes();
    recovery_work_->begin(replayed.work_left);
  }
  if (glocks_.clustered()) idle_glocks_->start();
  co_return Result<>{};
}

Task<Result<>> Filesystem::join_cluster() {
  keeper_ = std::make_unique<FilesystemCallbacks>(*this);
  glocks_.set_keeper(keeper_.get(), &cache_);
  cache_.set_shared(glocks_.clustered());
  if (!glocks_.clustered() || options_.spectator) co_return Result<>{};
  // Held for as long as the journal is this node's: the next node to get the glock replays the journal first.
  GlockRef glock = glocks_.get(GlockType::journal, environment_.journal.value);
  CO_TRY(journal_glock_, co_await glock->acquire(GlockMode::exclusive));
  co_return Result<>{};
}

Task<Result<Filesystem::Replayed>> Filesystem::replay_journals() {
  Replayed replayed;
  // In a cluster all journals were replayed before the mount. At most this node's own says that dead nodes left work,
  // and a mount that writes nothing leaves that to the next one.
  if (options_.spectator || (options_.read_only && !environment_.first_mounter)) co_return replayed;
  if (environment_.handover) {
    // The predecessor may have been freeing inodes. A replay is right too, and reports any lasting error.
    if (auto own = co_await continue_journal()) co_return Replayed{.own = *std::move(own), .work_left = true};
  }
  CO_TRY(VolumeReader reader, co_await VolumeReader::open(environment_.device));
  OfflineReplayOptions how;
  how.dry_run = environment_.device.geometry().read_only;
  how.in_use = !environment_.first_mounter;
  if (how.in_use) how.only = environment_.journal;
  if (!options_.read_only) how.own = environment_.journal;
  how.on_mapped = [this](const JournalMap& map) { add_journal(map, volume_.system_extents); };
  how.on_epoch = [this](VolumeEpoch epoch) { epoch_.set(epoch); };
  if (glocks_.clustered()) CO_TRY_VOID(co_await add_cluster_area(reader, volume_.system_extents));
  CO_TRY(std::vector<OfflineReplay> replays, co_await replay_offline(environment_.executor, reader, how, volume_.log));
  for (OfflineReplay& replay : replays) {
    const bool dirty = !replay.report.head.clean();
    if (dirty && how.dry_run) {
      co_return fail(EROFS,
                     "journal {} must be replayed, but the device is read-only; make it writable, or mount with -o "
                     "spectator to look at the volume as it is",
                     replay.journal.id.value);
    }
    replayed.work_left |= replay.report.replayed || replay.report.head.has_work_left();
    if (replay.journal.id == environment_.journal) replayed.own = std::move(replay);
  }
  if (!replayed.own) co_return fail_corrupt("the volume has no journal{}", environment_.journal.value);
  // A mount that writes moves the totals along itself.
  if (environment_.first_mounter && options_.read_only && replayed.work_left)
    CO_TRY_VOID(co_await settle_totals(environment_.executor, reader, volume_.log));
  co_return replayed;
}

Task<Result<OfflineReplay>> Filesystem::continue_journal() {
  const LogPosition log = environment_.handover->log;
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(*environment_.handover->layout));
  CO_TRY(std::vector<OfflineJournal> journals, co_await find_journals(environment_.executor, reader));
  if (environment_.journal.value >= journals.size()) co_return fail(ESTALE);
  OfflineReplay own{.journal = journals[environment_.journal.value], .report = {}};
  CO_TRY(const std::optional<JournalHead> head,
         co_await header_before({environment_.executor, environment_.device, reader.geometry(), own.journal.map}, log));
  if (!head || !own.journal.broken_seals.empty()) co_return fail(ESTALE);
  epoch_.set({.value = head->mark.epoch});
  own.report.head = *head;
  own.report.next_block = log.block;
  own.report.next_sequence = log.sequence;
  if (glocks_.clustered()) CO_TRY_VOID(co_await add_cluster_area(reader, volume_.system_extents));
  for (const OfflineJournal& journal : journals)
    add_journal(journal.map, volume_.system_extents);
  co_return own;
}

/// Starts to read the dinode while applications are paused for an upgrade.
Task<Result<>> Filesystem::read_ahead(InodeRef inode) {
  if (!environment_.handover) co_return Result<>{};
  CO_TRY(const GlockHolder holder, co_await inode->glock().acquire(GlockMode::shared));
  cache_.read_ahead(inode->glock().blocks(), std::array{inode->address()}, ondisk::check_dinode);
  co_return Result<>{};
}

void Filesystem::open_journal(const OfflineReplay& own) {
  Journal::Options options;
  options.id = environment_.journal;
  options.inode = own.journal.inode;
  options.head_block = own.report.next_block;
  options.next_sequence = own.report.next_sequence;
  options.lineage = own.report.head.mark.lineage;
  options.epoch = volume_.epoch;
  options.commit_interval = options_.commit_interval;
  if (glocks_.clustered()) options.most_replayed_blocks = kMostReplayedBlocks;
  options.header_extras = [this] { return allocator_->header_extras(); };
  options.on_failure = [this](const Error& error) { volume_.withdraw(error); };
  options.on_commit = [this] {
    allocator_->note_commit();
    if (volume_.unsynced != nullptr) volume_.unsynced->advance();
  };
  journal_ = std::make_unique<Journal>(environment_.executor, cache_, own.journal.map, std::move(options), volume_.log);
  journal_->start();
  volume_.journal = journal_.get();
}

Task<Result<InodeRef>> Filesystem::system_inode(InodeRef directory, std::string name) {
  CO_TRY(LockedInode locked, co_await inodes_->lock(std::move(directory), GlockMode::shared));
  auto entry = co_await directories_->lookup(locked, name);
  if (!entry && entry.error().code() == ENOENT) co_return fail_corrupt("the system file {} is missing", name);
  CO_TRY_VOID(entry);
  CO_TRY(InodeRef inode, inodes_->get(entry->address, entry->formal_number));
  inode->set_found({}, name);
  co_return inode;
}

Task<Result<Allocator::SystemFiles>> Filesystem::open_system_files() {
  CO_TRY(InodeRef master, inodes_->get(BlockNo(superblock_.master_dir.addr), superblock_.master_dir.formal_ino));
  Allocator::SystemFiles files;
  CO_TRY(files.rindex, co_await system_inode(master, "rindex"));
  CO_TRY(files.statfs, co_await system_inode(master, "statfs"));
  CO_TRY(files.quota, co_await system_inode(master, "quota"));
  CO_TRY_VOID(co_await read_ahead(files.rindex));
  CO_TRY_VOID(co_await read_ahead(files.statfs));
  if (journal_ != nullptr) {
    CO_TRY(InodeRef per_node, co_await system_inode(master, "per_node"));
    CO_TRY(files.statfs_change,
           co_await system_inode(per_node, fmt::format("statfs_change{}", environment_.journal.value)));
    CO_TRY(files.quota_change,
           co_await system_inode(per_node, fmt::format("quota_change{}", environment_.journal.value)));
    CO_TRY_VOID(co_await read_ahead(files.statfs_change));
  }
  co_return files;
}

void Filesystem::watch_unsynced(UnsyncedWatcher& watcher) {
  CHECK_INVARIANT(unsynced_ == nullptr);
  if (!volume_.writable()) return;
  unsynced_ = std::make_unique<UnsyncedInodes>(volume_, device_, watcher);
  volume_.unsynced = unsynced_.get();
  device_.on_flushed = [this] {
    if (volume_.unsynced != nullptr) volume_.unsynced->advance();
  };
}

void Filesystem::withdrawn(const Error& reason) {
  stop_watching();
  volume_.log.error("{}: {}", environment_.device.name(), reason.describe());
  if (options_.errors == ErrorPolicy::panic) {
    volume_.log.error("errors=panic: giving up");
    environment_.log.flush(std::chrono::seconds(1));
    std::abort();
  }
  volume_.log.error("about to withdraw this filesystem: nothing more is written, every operation fails with EIO");
  if (reason.kind() == ErrorKind::corrupt) volume_.log.error("unmount it, run fsck, mount it again");
  if (journal_ != nullptr) journal_->abandon();
  glocks_.refuse();
  if (environment_.withdrawn) environment_.withdrawn(reason);
}

Task<Result<Filesystem::FoundDinode>> Filesystem::find_dinode(BlockNo address, ondisk::BlockState state,
                                                              GlockMode mode) {
  GlockRef glock = glocks_.get(GlockType::inode, address.value);
  CO_TRY(GlockHolder holder, co_await glock->acquire(mode));
  CO_TRY(const ondisk::BlockState there, co_await allocator_->state_of(address));
  if (there != state) co_return fail(ESTALE);
  CO_TRY(BlockRef block, co_await cache_.read(glock->blocks(), address, ondisk::check_dinode));
  co_return FoundDinode{std::move(holder), std::move(block)};
}

Task<void> Filesystem::reclaim_everything() {
  if (freezer_->frozen() &&
      (reclaimer_->busy() || !inodes_->unlinked_inodes().empty() || recovery_work_->has_statfs_deltas()))
    volume_.log.warning("unlinked inodes must be freed, but the volume is frozen: unmounting waits until it is thawed");
  co_await recovery_work_->end();
  co_await reclaimer_->reclaim_everything();
}

/// Data, and what this node and dead ones have counted.
Task<Result<>> Filesystem::write_what_is_waiting() {
  CO_TRY_VOID(co_await data_->write_back_all());
  CO_TRY_VOID(co_await allocator_->quota().sync());
  CO_TRY_VOID(co_await allocator_->statfs().sync());
  co_await recovery_work_->merge_statfs_deltas();
  co_return Result<>{};
}

/// What this node has counted may stay in its own files, for the next mount with this journal.
Result<> Filesystem::unless_unreachable(Result<> synced) {
  if (!synced && is_left_to_others(synced.error())) return {};
  if (synced || synced.error().kind() == ErrorKind::expected) return synced;
  volume_.log.warning("cannot update the statfs counters, which the next mount will correct: {}",
                      synced.error().describe());
  return {};
}

/// Nothing on a volume that is frozen: everything was written then, and the journal is clean.
Task<Result<>> Filesystem::write_everything() {
  CO_TRY(const auto changing, co_await freezer_->change_unless_at_rest());
  if (changing) {
    CO_TRY_VOID(co_await data_->write_back_all());
    CO_TRY_VOID(unless_unreachable(co_await allocator_->quota().sync()));
    CO_TRY_VOID(unless_unreachable(co_await allocator_->statfs().sync()));
    co_await recovery_work_->merge_statfs_deltas();
  }
  co_await reclaimer_->finished();
  co_await glocks_.settle();
  const bool work_left = glocks_.waits_no_more() || recovery_work_->has_work_left();
  if (changing && volume_.writable()) co_return co_await journal_->shut_down(true, work_left);
  co_return Result<>{};
}

Task<Result<>> Filesystem::unmount() {
  stop_watching();
  if (unsynced_) co_await unsynced_->stop();
  maps_->abandon();
  idle_glocks_->stop();
  allocator_->stop_taking_spares();
  co_await ahead_->close();
  allocator_->totals().close();
  Result<> result;
  if (volume_.writable()) {
    co_await freezer_->close();
    co_await reclaim_everything();
    result = co_await write_everything();
  }
  // What is not in its place is left to a replay. A withdrawn node keeps its locks, so no other node goes on before it.
  if (!result && !volume_.withdrawn)
    volume_.withdraw(result.error());
  else if (volume_.withdrawn)
    result = fail(EIO, "the filesystem had withdrawn: {}", volume_.withdraw_reason);
  co_await abandon_mount();
  co_return result;
}

Task<void> Filesystem::abandon_mount() {
  if (journal_ != nullptr) {
    journal_->abandon();
    co_await journal_->stopped();
  }
  idle_glocks_->stop();
  glocks_.refuse();
  glocks_.abandon();
  freezer_->abandon();
  co_await recovery_work_->end();
  co_await reclaimer_->finished();
  for (const InodeRef& inode : inodes_->dirty_inodes())
    co_await data_->discard(*inode);
  co_await cache_.quiesce();
  co_await allocator_->close();
  // The allocator may have started further readahead, whose buffers go with the cache.
  co_await cache_.quiesce();
  co_await epoch_.end();
  root_ = nullptr;
  volume_.journal = nullptr;
  journal_ = nullptr;
  cache_.discard_all();
  inodes_->discard_all();
  journal_glock_.release();
  // A node that has withdrawn has not written what its locks protect: they stay until its journal was replayed.
  if (!volume_.withdrawn) co_await glocks_.leave();
}

}  // namespace corral
