#include "fs/core/journal_addition.h"

#include <algorithm>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include <dirent.h>
#include <sys/stat.h>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/file_tree.h"
#include "base/ondisk/new_journal.h"
#include "fs/core/space/shared_totals.h"
#include "journal/offline/volume_reader.h"

namespace corral {

using namespace ondisk;

namespace {

constexpr std::uint64_t kMebibyte = 1 << 20;
/// Between two looks at whether to stop.
constexpr std::uint64_t kPieceBytes = 64 * kMebibyte;
constexpr std::uint64_t kWriteBytes = kMebibyte;
/// Files of a node, and what the name of one takes in a directory that is half full.
constexpr std::uint64_t kFilesOfNode = 4;
constexpr std::uint64_t kNameBytes = 128;

/// A name, and the inode that it is to stand for.
struct NamedInode {
  std::string name;
  DirectoryEntry entry;
};

/// Makes one block of a file, which lies at `address`, from zeros.
using FillBlock = std::function<void(std::span<std::byte> block, std::uint64_t place, BlockNo address)>;

class JournalAddition {
 public:
  JournalAddition(Filesystem& filesystem, std::stop_token stop)
      : fs_(filesystem), volume_(filesystem.volume()), stop_(std::move(stop)) {}
  /// What has got no name is freed.
  ~JournalAddition() {
    for (const InodeRef& inode : made_) {
      --inode->opens;
      fs_.reclaimer().reclaim_if_unused(inode);
    }
  }
  JournalAddition(const JournalAddition&) = delete;
  JournalAddition& operator=(const JournalAddition&) = delete;

  Task<Result<AddedJournals>> add(std::uint64_t count, std::uint64_t mebibytes);

 private:
  /// One of the two directories, as it is and as it will be.
  struct Directory {
    std::string name;
    InodeRef old;
    std::vector<NamedInode> names;
    InodeRef made;
  };

  Task<Result<>> open(Directory& directory, std::string name);
  Task<Result<std::uint64_t>> size_of(std::string path);
  Result<> check_count(std::uint64_t count) const;
  Task<Result<>> check_room(std::uint64_t count, std::uint64_t journal_bytes, std::uint64_t quota_change_bytes);
  Task<Result<InodeRef>> make(std::uint32_t mode, std::uint32_t flags, std::uint64_t size_bytes);
  Task<Result<>> make_node(std::uint64_t number, std::uint64_t journal_bytes, std::uint64_t quota_change_bytes);
  Task<Result<>> allocate(const InodeRef& file, std::uint64_t size_bytes);
  Task<Result<>> write(const InodeRef& file, const FillBlock& fill);
  Task<Result<>> make_directory(Directory& directory);
  Task<Result<>> put_in_place();
  Task<Result<>> switch_names(const LockedInode& master, const std::vector<LockedInode>& old,
                              const std::vector<LockedInode>& made);

  Filesystem& fs_;
  Volume& volume_;
  std::stop_token stop_;
  InodeRef master_;
  Directory journals_;
  Directory locals_;
  std::vector<InodeRef> made_;  ///< counted as open, so that no node frees them
};

Task<Result<>> JournalAddition::open(Directory& directory, std::string name) {
  CO_TRY(directory.old, co_await fs_.system_inode(master_, name));
  directory.name = std::move(name);
  CO_TRY(const LockedInode locked, co_await fs_.inodes().lock(directory.old, GlockMode::shared));
  co_return co_await fs_.directories().list(locked, {}, [&](std::string_view text, const DirectoryEntry& entry, auto) {
    if (text != "." && text != "..") directory.names.push_back({std::string(text), entry});
    return true;
  });
}

/// Of a file whose size never changes: from the disk, for the nodes keep the locks of theirs.
Task<Result<std::uint64_t>> JournalAddition::size_of(std::string path) {
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(volume_.device));
  CO_TRY(const OfflineInode inode, co_await reader.system_file(std::move(path)));
  co_return inode.size_bytes();
}

Result<> JournalAddition::check_count(std::uint64_t count) const {
  const bool shared = fs_.superblock().lock_protocol == "lock_corral";
  const std::uint64_t most = shared ? kMostSharedJournals : kMostJournals;
  const std::uint64_t present = journals_.names.size();
  if (count > 0 && count <= most && present + count <= most) return {};
  return fail(EINVAL, "{}: {} journals cannot be added to {}: a volume {} has at most {}", volume_.device.name(), count,
              present, shared ? "for several nodes" : "of this kind", most);
}

Task<Result<>> JournalAddition::check_room(std::uint64_t count, std::uint64_t journal_bytes,
                                           std::uint64_t quota_change_bytes) {
  const Geometry& geometry = volume_.geometry;
  const auto blocks_of = [&](std::uint64_t bytes) {
    return FileTree(geometry, BlockNo(0), geometry.blocks_for(bytes)).blocks();
  };
  const std::uint64_t names = (journals_.names.size() + count) * kFilesOfNode;
  const std::uint64_t needed = count * (blocks_of(journal_bytes) + blocks_of(quota_change_bytes) + 2) +
                               geometry.blocks_for(names * kNameBytes) + 2;
  co_await fs_.reclaimer().finished();
  CO_TRY(const SpaceFigures figures, co_await fs_.allocator().totals().figures());
  if (needed <= figures.free_blocks) co_return Result<>{};
  const auto mebibytes = [&](std::uint64_t blocks) {
    return ((blocks << geometry.block_shift()) + kMebibyte - 1) / kMebibyte;
  };
  co_return fail(ENOSPC,
                 "{}: {} more journals of {} MiB need {} MiB, {} MiB more than are free: free some space, or "
                 "choose fewer or smaller ones (-j, -J)",
                 volume_.device.name(), count, journal_bytes / kMebibyte, mebibytes(needed),
                 mebibytes(needed - figures.free_blocks));
}

/// A file or directory of the volume's own, without a name yet.
Task<Result<InodeRef>> JournalAddition::make(std::uint32_t mode, std::uint32_t flags, std::uint64_t size_bytes) {
  CO_TRY(const LockedInode master, co_await fs_.inodes().lock(master_, GlockMode::shared));
  CO_TRY(InodeRef inode, co_await fs_.operations().names.create_system_inode(master, mode, flags, size_bytes));
  made_.push_back(inode);
  co_return inode;
}

Task<Result<>> JournalAddition::allocate(const InodeRef& file, std::uint64_t size_bytes) {
  for (std::uint64_t at = 0; at < size_bytes; at += kPieceBytes) {
    if (stop_.stop_requested()) co_return fail(ECANCELED, "{}: adding journals was interrupted", volume_.device.name());
    CO_TRY(const LockedInode locked, co_await fs_.inodes().lock(file, GlockMode::exclusive));
    CO_TRY_VOID(co_await fs_.data().allocate(locked, 0, at, std::min(kPieceBytes, size_bytes - at)));
  }
  co_return Result<>{};
}

/// Past the cache, for the file is not in use yet.
Task<Result<>> JournalAddition::write(const InodeRef& file, const FillBlock& fill) {
  CO_TRY(const LockedInode locked, co_await fs_.inodes().lock(file, GlockMode::exclusive));
  const std::uint32_t block_size = volume_.geometry.block_size();
  const std::uint64_t blocks = locked.size_bytes() / block_size;
  for (FileBlock at; at.value < blocks;) {
    if (stop_.stop_requested()) co_return fail(ECANCELED, "{}: adding journals was interrupted", volume_.device.name());
    const std::uint64_t wanted = std::min(blocks - at.value, kWriteBytes / block_size);
    CO_TRY(const MappedRun run, co_await fs_.tree().map(locked, at, wanted));
    if (run.is_hole()) co_return fail_corrupt("inode {}: hole at its block {}", locked.address().value, at.value);
    const std::uint64_t length = std::min(run.length, wanted);
    AlignedBuffer buffer(length * block_size);
    for (std::uint64_t i = 0; i < length; ++i)
      fill(buffer.span().subspan(i * block_size, block_size), at.value + i, run.start + i);
    CO_TRY_VOID(
        co_await volume_.device.write(volume_.geometry.offset_bytes(run.start), buffer.span(), WriteMode::cached));
    at += length;
  }
  co_return Result<>{};
}

Task<Result<>> JournalAddition::make_node(std::uint64_t number, std::uint64_t journal_bytes,
                                          std::uint64_t quota_change_bytes) {
  constexpr std::uint32_t kSmallFile = kDinodeSystem | kDinodeJournaledData;
  constexpr std::uint32_t kMode = S_IFREG | 0600;
  CO_TRY(const InodeRef journal, co_await make(kMode, kDinodeSystem, 0));
  CO_TRY_VOID(co_await allocate(journal, journal_bytes));
  CO_TRY(const InodeRef inum_range, co_await make(kMode, kSmallFile, sizeof(InumRange)));
  CO_TRY(const InodeRef statfs_change, co_await make(kMode, kSmallFile, sizeof(StatfsChange)));
  CO_TRY(const InodeRef quota_change, co_await make(kMode, kDinodeSystem, 0));
  CO_TRY_VOID(co_await allocate(quota_change, quota_change_bytes));
  const NodeDinodes node{journal->address(), statfs_change->address(), quota_change->address()};
  const WallTime now = volume_.clock.wall();
  CO_TRY_VOID(co_await write(journal, [&](std::span<std::byte> block, std::uint64_t place, BlockNo address) {
    fill_new_journal_block(block, node, place, address, now);
  }));
  CO_TRY_VOID(co_await write(quota_change, [this](std::span<std::byte> block, std::uint64_t, BlockNo address) {
    fill_new_quota_change_block(block);
    seal(block, address, volume_.epoch());
  }));
  const auto name = [number](Directory& directory, const char* what, const InodeRef& inode) {
    directory.names.push_back({fmt::format("{}{}", what, number), {inode->address(), inode->formal_number(), DT_REG}});
  };
  name(journals_, "journal", journal);
  name(locals_, "inum_range", inum_range);
  name(locals_, "statfs_change", statfs_change);
  name(locals_, "quota_change", quota_change);
  co_return Result<>{};
}

Task<Result<>> JournalAddition::make_directory(Directory& directory) {
  CO_TRY(directory.made, co_await make(S_IFDIR | 0700, kDinodeSystem, 0));
  CO_TRY(const LockedInode locked, co_await fs_.inodes().lock(directory.made, GlockMode::exclusive));
  for (const NamedInode& named : directory.names) {
    CO_TRY(Directories::Insertion insertion, co_await fs_.directories().prepare_insert(locked, named.name));
    std::optional<Allotment> allotment;
    if (insertion.new_blocks() > 0) {
      CO_TRY(allotment,
             co_await fs_.allocator().allot(
                 {.goal = locked.address(), .blocks = insertion.new_blocks(), .owner = ownership_of(locked.dinode())}));
    }
    const std::uint32_t log_blocks = insertion.log_blocks() + (allotment ? allotment->log_blocks() : 0);
    CO_TRY(Transaction transaction, co_await volume_.journal->begin({.blocks = log_blocks}));
    const Result<> inserted = co_await fs_.directories().insert(transaction, allotment ? &*allotment : nullptr, locked,
                                                                std::move(insertion), named.name, named.entry);
    if (!inserted) volume_.withdraw(inserted.error());
    CO_TRY_VOID(inserted);
  }
  co_return Result<>{};
}

/// The names jindex and per_node stand in one block of the master directory, and there within one sector.
Task<Result<>> JournalAddition::switch_names(const LockedInode& master, const std::vector<LockedInode>& old,
                                             const std::vector<LockedInode>& made) {
  std::vector<Directories::Location> locations;
  for (const Directory* directory : {&journals_, &locals_}) {
    CO_TRY(Directories::Location location, co_await fs_.directories().locate(master, directory->name));
    locations.push_back(std::move(location));
  }
  if (locations[0].block != locations[1].block)
    co_return fail(EOPNOTSUPP,
                   "{}: the entries jindex and per_node are in different blocks of the master directory, so they "
                   "cannot be updated atomically: journals can be added by gfs2_jadd only",
                   volume_.device.name());
  std::vector<BlockNo> dinodes;
  for (const auto* inodes : {&old, &made})
    for (const LockedInode& inode : *inodes)
      dinodes.push_back(inode.address());
  CO_TRY(Release release, co_await fs_.allocator().prepare_release(dinodes));
  const auto log_blocks =
      static_cast<std::uint32_t>(dinodes.size()) + release.log_blocks() + 2 * Directories::kRemoveLogBlocks;
  CO_TRY(Transaction transaction, co_await volume_.journal->begin({.blocks = log_blocks}));
  Result<> changed;
  for (const LockedInode& inode : made) {
    if (changed) release.set_linked(transaction, inode.address());
    inode.modify(transaction).nlink = inode.is_directory() ? 2u : 1u;
    inode.inode().unlinked = false;
  }
  for (const LockedInode& inode : old) {
    if (changed) release.set_unlinked(transaction, inode.address());
    inode.modify(transaction).nlink = 0u;
    inode.inode().unlinked = true;
  }
  if (!changed) volume_.withdraw(changed.error());
  CO_TRY_VOID(changed);
  std::size_t next = 0;
  for (const Directory* directory : {&journals_, &locals_}) {
    const InodeRef& inode = directory->made;
    fs_.directories().replace(transaction, master, locations[next++], directory->name,
                              {inode->address(), inode->formal_number(), DT_DIR});
  }
  co_return Result<>{};
}

Task<Result<>> JournalAddition::put_in_place() {
  // All that the names will lead to can be read from the disk alone before they do.
  CO_TRY_VOID(co_await volume_.device.flush());
  CO_TRY_VOID(co_await volume_.journal->empty_log());
  {
    CO_TRY(const LockedInode master, co_await fs_.inodes().lock(master_, GlockMode::exclusive));
    std::vector<LockedInode> old;
    for (const Directory* directory : {&journals_, &locals_}) {
      CO_TRY(LockedInode locked, co_await fs_.inodes().lock(directory->old, GlockMode::exclusive));
      old.push_back(std::move(locked));
    }
    std::vector<LockedInode> made;
    for (const InodeRef& inode : made_) {
      CO_TRY(LockedInode locked, co_await fs_.inodes().lock(inode, GlockMode::exclusive));
      made.push_back(std::move(locked));
    }
    CO_TRY_VOID(co_await switch_names(master, old, made));
    // The old directories are freed when nothing on the disk leads to them any more.
    CO_TRY_VOID(co_await volume_.journal->empty_log());
  }
  for (const Directory* directory : {&journals_, &locals_})
    fs_.reclaimer().reclaim_if_unused(directory->old);
  co_return Result<>{};
}

Task<Result<AddedJournals>> JournalAddition::add(std::uint64_t count, std::uint64_t mebibytes) {
  const auto& superblock = fs_.superblock();
  CO_TRY(master_, fs_.inodes().get(BlockNo(superblock.master_dir.addr), superblock.master_dir.formal_ino));
  CO_TRY_VOID(co_await open(journals_, "jindex"));
  CO_TRY_VOID(co_await open(locals_, "per_node"));
  CO_TRY_VOID(check_count(count));
  const std::uint64_t first = journals_.names.size();
  std::uint64_t journal_bytes = mebibytes * kMebibyte;
  if (mebibytes == 0) {
    CO_TRY(journal_bytes, co_await size_of("jindex/journal0"));
  }
  CO_TRY(const std::uint64_t quota_change_bytes, co_await size_of("per_node/quota_change0"));
  CO_TRY_VOID(co_await check_room(count, journal_bytes, quota_change_bytes));
  for (std::uint64_t i = 0; i < count; ++i)
    CO_TRY_VOID(co_await make_node(first + i, journal_bytes, quota_change_bytes));
  CO_TRY_VOID(co_await make_directory(journals_));
  CO_TRY_VOID(co_await make_directory(locals_));
  CO_TRY_VOID(co_await put_in_place());
  volume_.log.info("{} journals of {} MiB were added, from journal{} on", count, journal_bytes / kMebibyte, first);
  co_return AddedJournals{static_cast<std::uint32_t>(first), static_cast<std::uint32_t>(count),
                          journal_bytes / kMebibyte};
}

}  // namespace

Task<Result<AddedJournals>> add_journals(Filesystem& filesystem, std::uint64_t count, std::uint64_t mebibytes,
                                         std::stop_token stop) {
  Volume& volume = filesystem.volume();
  if (mebibytes != 0 && (mebibytes < kLeastJournalMebibytes || mebibytes > kMostJournalMebibytes))
    co_return fail(EINVAL, "a journal has {} to {} MiB, not {}", kLeastJournalMebibytes, kMostJournalMebibytes,
                   mebibytes);
  CO_TRY(const GlockHolder changing, co_await volume.change());
  const GlockRef glock = volume.glocks.get(GlockType::nondisk, kGrowthGlock);
  CO_TRY(const GlockHolder growing, co_await glock->acquire(GlockMode::exclusive));
  JournalAddition addition(filesystem, std::move(stop));
  co_return co_await addition.add(count, mebibytes);
}

}  // namespace corral
