#include "fs/scrub/checker.h"

#include <dirent.h>
#include <sys/stat.h>

#include "base/disk/bad_sectors.h"
#include "base/memory/aligned_buffer.h"
#include "fs/fsck/dinode_mend.h"
#include "fs/fsck/inode_checks.h"
#include "fs/scrub/failed_seals.h"
#include "fs/scrub/inode_repair.h"
#include "fs/scrub/sealing.h"

namespace corral::scrub {

namespace {
constexpr std::uint64_t kBitmapShareOfCache = 16;
constexpr std::uint64_t kDataReadBytes = std::uint64_t{1} << 20;
constexpr std::size_t kDataRunsPerSlice = 16;

bool has_system_flag(const ondisk::Dinode& dinode) {
  return (dinode.flags & ondisk::kDinodeSystem) != 0;
}

template <class T>
bool says_gone(const Result<T>& result) {
  return !result && (result.error().code() == ENOENT || result.error().code() == ESTALE);
}

/// A mount never reads the superblock again, so only the next mount would notice its loss.
Task<Result<>> check_superblock_on_disk(const Volume& volume, Verdict& verdict) {
  const BlockNo block = volume.geometry.superblock();
  AlignedBuffer buffer(volume.geometry.block_size(), false);
  Result<> sound = co_await read_volume_block(volume.device.background(), block.value, buffer.span());
  if (sound) sound = ondisk::check_meta_header(buffer.span(), block, ondisk::MetaType::superblock);
  if (!is_damage(sound)) co_return sound;
  verdict.leave_to_fsck(block, "the superblock is damaged, so no further node can mount: " + sound.error().describe());
  co_return Result<>{};
}
}  // namespace

struct Checker::Locked {
  LockedInode parent;  ///< until the entry has been checked
  Directories::Location location;
  std::string_view name;
  BlockNo address;
  GlockRef glock;
  GlockHolder holder;
  bool is_system = false;
  bool is_top = false;
  bool is_kept_by_mount = false;  ///< this node's statfs_change or quota_change, whose glock it holds until the unmount
};

Checker::Checker(Filesystem& filesystem)
    : fs_(filesystem),
      bitmaps_(filesystem.allocator().groups(), filesystem.volume().options.cache_bytes / kBitmapShareOfCache) {}

Task<Result<Checker::Locked>> Checker::lock(const Subject& subject, Repairs repairs) {
  const GlockMode mode = repairs == Repairs::none ? GlockMode::shared : GlockMode::exclusive;
  const BlockNo master(fs_.superblock().master_dir.addr);
  Locked locked;
  locked.name = subject.name;
  locked.address = subject.address;
  if (subject.directory != nullptr) {
    CO_TRY(locked.parent,
           co_await fs_.inodes().lock(subject.directory, repairs == Repairs::seals ? GlockMode::shared : mode));
    CO_TRY(locked.location, co_await fs_.directories().locate(locked.parent, subject.name));
    if (locked.location.entry.address != subject.address) co_return fail(ENOENT);
  }
  locked.is_top = locked.address == master || locked.address == fs_.root();
  locked.is_system = locked.parent.held() ? has_system_flag(locked.parent.dinode()) : locked.address == master;
  locked.glock = fs_.glocks().get(GlockType::inode, locked.address.value);
  if (locked.parent.held()) {
    // The glock of a file in jindex or per_node shows who uses that journal. The file's tree never changes.
    if (locked.is_system && locked.parent.address() != master) {
      if (repairs != Repairs::seals) co_return locked;
      CO_TRY(std::optional<GlockHolder> holder, co_await locked.glock->attempt(mode));
      locked.is_kept_by_mount = !holder && locked.glock->held_by_anyone() &&
                                subject.name.ends_with(fmt::format("_change{}", fs_.journal()->id().value));
      if (holder) locked.holder = *std::move(holder);
      co_return locked;
    }
    // Such an entry is damage, and following it would break the lock order.
    if (locked.is_top || locked.address == locked.parent.address()) co_return locked;
  }
  CO_TRY(locked.holder, co_await locked.glock->acquire(mode));
  if (locked.parent.held() || locked.is_top) co_return locked;
  CO_TRY(const ondisk::BlockState state, co_await fs_.allocator().state_of(locked.address));
  if (state != ondisk::BlockState::dinode) co_return fail(ESTALE);
  co_return locked;
}

Task<Result<>> Checker::judge_destroyed(Locked& locked, std::string problem, Repairs repairs, Verdict& verdict) {
  if (!locked.parent.held() || locked.is_system) {
    verdict.leave_to_fsck(locked.address, std::move(problem));
    if (!locked.is_system && !locked.is_top) verdict.kind = DamageKind::leftover;
    co_return Result<>{};
  }
  verdict.add({locked.address, std::move(problem), "remove the entry"});
  verdict.remedy = Remedy::repair;
  verdict.losses.emplace_back(locked.location.entry.type == DT_DIR
                                  ? "the directory, whose files fsck.corral will put into lost+found"
                                  : "the file");
  if (repairs != Repairs::all) co_return Result<>{};
  CO_TRY(Transaction transaction, co_await fs_.journal()->begin({.blocks = Directories::kRemoveLogBlocks}));
  fs_.directories().remove(transaction, locked.parent, locked.location, locked.name);
  verdict.remedy = Remedy::repaired;
  co_return Result<>{};
}

Task<Result<>> Checker::check_entry(Locked& locked, const ondisk::Dinode& dinode, Repairs repairs, Verdict& verdict) {
  DirectoryEntry entry = locked.location.entry;
  const BlockNo block = locked.location.block->number();
  const auto type = static_cast<std::uint8_t>(IFTODT(dinode.mode.value()));
  // The entry may be a stray one, and only a count of all names can tell.
  if (entry.formal_number != dinode.num.formal_ino || dinode.nlink == 0 ||
      has_system_flag(dinode) != locked.is_system) {
    verdict.leave_to_fsck(block, fmt::format("inode {}: its formal number {}, link count {} or flags {:#x} do not fit "
                                             "its entry, whose formal number is {}",
                                             entry.address.value, dinode.num.formal_ino.value(), dinode.nlink.value(),
                                             dinode.flags.value(), entry.formal_number));
  } else if (entry.type != type) {
    verdict.add({block,
                 fmt::format("inode {}: its entry has type {}, expected {}", entry.address.value, entry.type, type),
                 "correct the entry"});
    if (repairs != Repairs::all || verdict.remedy != Remedy::repair) co_return Result<>{};
    entry.type = type;
    CO_TRY(Transaction transaction, co_await fs_.journal()->begin({.blocks = Directories::kRemoveLogBlocks}));
    fs_.directories().replace(transaction, locked.parent, locked.location, locked.name, entry);
  }
  co_return Result<>{};
}

Task<Result<>> Checker::examine_locked(Locked& locked, InodeBlocks& blocks, Repairs repairs, std::uint64_t from,
                                       Verdict& verdict) {
  const BlockNo address = locked.address;
  if (blocks.suspects_index(address)) co_return Result<>{};
  if (!blocks.contains(address) || (!locked.holder.held() && !locked.is_system))
    co_return co_await judge_destroyed(
        locked, fmt::format("its entry points to block {}, which cannot be its inode", address.value), repairs,
        verdict);
  if (repairs == Repairs::seals && locked.holder.held()) {
    locked.holder.keep_data_version();
    blocks.trust_cache();
    // The examination meets any error again.
    static_cast<void>(co_await fs_.volume().cache.read(locked.glock->blocks(), address, ondisk::check_dinode));
  }
  CO_TRY(fsck::BlockBytes block, co_await blocks.read(address));
  const ondisk::Dinode as_read = ondisk::view<ondisk::Dinode>(block);
  if (const Result<> valid = ondisk::check_dinode(block, address, blocks.geometry); !valid) {
    CO_TRY(const bool mended, co_await fsck::mend_dinode(blocks, address, block));
    const auto failed = blocks.failed_seals().find(address);
    const Error& why =
        failed != blocks.failed_seals().end() && failed->second.is_misplaced ? failed->second.error : valid.error();
    if (!mended)
      co_return co_await judge_destroyed(locked, "its dinode is destroyed: " + why.describe(), repairs, verdict);
  }
  // A file may hold any bytes, even those of a directory, so this check needs the entry's word too.
  if (!S_ISREG(as_read.mode) || locked.is_top || locked.location.entry.type == DT_DIR)
    fsck::check_file_type(blocks, address, block);
  const ondisk::Dinode dinode = ondisk::view<ondisk::Dinode>(block);
  // The mended dinode has dropped a tree that may be intact.
  if (dinode.height == 0 && (as_read.height != 0 || dinode.size.value() < as_read.size) &&
      as_read.blocks > (as_read.eattr != 0 ? 2 : 1))
    verdict.remedy = Remedy::fsck;
  CO_TRY_VOID(co_await blocks.expect_state(ondisk::BlockState::dinode, {address, 1}));
  InodeExamination::Options options{.for_repair = repairs > Repairs::seals,
                                    .from = from,
                                    .is_quota_change = locked.is_system && locked.name.starts_with("quota_change"),
                                    .sought = sought_};
  if (locked.is_top) options.parent = dinode.num;
  if (locked.parent.held()) {
    options.parent = locked.parent.dinode().num;
    CO_TRY_VOID(co_await check_entry(locked, dinode, repairs, verdict));
    locked.location = {};
    locked.parent.release();
  }
  InodeExamination examination(blocks, block, verdict, options);
  CO_TRY(std::optional<DirectoryRemains> remains, co_await examination.run());
  CO_TRY(const bool is_exact, co_await judge_failed_seals(blocks, block, remains, verdict));
  if (verdict.is_sound()) co_return co_await count_and_seal(locked, blocks, repairs, from, verdict);
  if (verdict.remedy != Remedy::repair || awaits_owner(verdict)) co_return Result<>{};
  if (is_exact && repairs == Repairs::all) co_return co_await restore_block(fs_, blocks, verdict);
  const bool only_count =
      verdict.problems.size() == 1 && ondisk::view<ondisk::Dinode>(block).blocks.value() != dinode.blocks;
  if (repairs == Repairs::all || (repairs == Repairs::block_count && only_count))
    co_return co_await repair_inode(fs_, blocks, block, std::move(remains), verdict);
  co_return Result<>{};
}

Task<Result<>> Checker::count_and_seal(Locked& locked, InodeBlocks& blocks, Repairs repairs, std::uint64_t from,
                                       Verdict& verdict) {
  std::vector<BlockNo> uncovered = blocks.uncovered();
  // The first slice has counted the dinode.
  if (from != 0) std::erase(uncovered, locked.address);
  Coverage& coverage = verdict.coverage;
  coverage.blocks = blocks.metadata().size() + (from == 0 ? 1 : 0);
  coverage.sealed = coverage.blocks - uncovered.size();
  if (repairs != Repairs::seals || !(locked.holder.held() || locked.is_kept_by_mount)) co_return Result<>{};
  CO_TRY(coverage.newly_sealed, co_await seal_blocks(fs_, *locked.glock, uncovered));
  coverage.sealed = coverage.blocks;
  co_return Result<>{};
}

bool Checker::should_seal(const Verdict& verdict, Repairs repairs) {
  return repairs != Repairs::none && verdict.is_sound() && !verdict.coverage.is_whole() &&
         obstacle_to_sealing(fs_).empty();
}

Task<Result<Verdict>> Checker::examine(const Subject& subject, Repairs repairs, std::uint64_t from) {
  Verdict verdict{.object = subject.address, .directory = subject.directory ? subject.directory->address() : BlockNo{}};
  Result<Locked> locked = co_await lock(subject, repairs);
  cost_bytes_ += kLeastCostBytes;
  verdict.is_gone = says_gone(locked);
  if (verdict.is_gone) co_return verdict;
  if (!locked) co_return std::unexpected(locked.error());
  if (locked->is_system) verdict.remedy = Remedy::fsck;
  // The glocks of some system files come after those of the resource groups in the lock order.
  const bool uses_groups = !locked->is_system || !locked->holder.held();
  if (uses_groups) CO_TRY_VOID(co_await fs_.allocator().groups().refresh());
  InodeBlocks blocks(fs_, *locked->glock, uses_groups ? &bitmaps_ : nullptr, verdict);
  CO_TRY_VOID(co_await examine_locked(*locked, blocks, repairs, from, verdict));
  if (locked->is_top && locked->is_system) CO_TRY_VOID(co_await check_superblock_on_disk(fs_.volume(), verdict));
  cost_bytes_ += (std::max<std::uint64_t>(blocks.reads(), 1) - 1) * kLeastCostBytes;
  // What a fenced node has read may have been another node's change.
  if (!co_await fs_.glocks().lock_space().wait_until_certain() || fs_.volume().withdrawn) co_return fail(EIO);
  if (verdict.remedy == Remedy::repaired) CO_TRY_VOID(co_await fs_.journal()->flush());
  co_return verdict;
}

Task<Result<Verdict>> Checker::check_inode(const Subject& subject, Repairs repairs, std::uint64_t from) {
  // A slice cannot show a wrong block count.
  if (repairs != Repairs::block_count) {
    CO_TRY(Verdict verdict, co_await examine(subject, Repairs::none, from));
    if (should_seal(verdict, repairs)) {
      CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
      co_return co_await examine(subject, Repairs::seals, from);
    }
    if (repairs != Repairs::all || verdict.is_sound() || verdict.remedy != Remedy::repair) co_return verdict;
  }
  if (repairs == Repairs::all && fs_.freezer().frozen())
    co_return fail(EBUSY, "the volume is frozen, so nothing can be repaired; run corral thaw");
  CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
  co_return co_await examine(subject, repairs, 0);
}

Task<Result<Verdict>> Checker::look_for(BlockNo block, const Subject& subject, std::uint64_t from) {
  sought_ = block;
  Result<Verdict> verdict = co_await examine(subject, Repairs::none, from);
  if (verdict && verdict->has_sought) with_other_pointer_ = block;
  co_return verdict;
}

Task<Result<std::vector<MappedRun>>> Checker::map_data(const Subject& subject, std::uint64_t from, std::uint64_t end,
                                                       Verdict& verdict) {
  const Volume& volume = fs_.volume();
  CO_TRY(Locked locked, co_await lock(subject, Repairs::none));
  std::vector<MappedRun> runs;
  if (!locked.holder.held()) co_return runs;
  locked.location = {};
  locked.parent.release();
  CO_TRY(BlockRef block, co_await volume.cache.read(locked.glock->blocks(), locked.address, ondisk::check_dinode));
  CO_TRY(InodeRef known, fs_.inodes().get(locked.address, block->as<ondisk::Dinode>().num.formal_ino));
  const LockedInode inode(std::move(known), std::move(locked.holder), std::move(block));
  if (!inode.is_regular() || inode.is_stuffed()) co_return runs;
  end = std::min(end, volume.geometry.blocks_for(inode.size_bytes()));
  while (runs.size() < kDataRunsPerSlice) {
    if (from >= end) co_return runs;
    CO_TRY(const auto first, co_await fs_.tree().seek(inode, FileBlock(from), FileBlock(end), true));
    if (!first) co_return runs;
    const std::uint64_t most = std::min(end - first->value, kDataReadBytes >> volume.geometry.block_shift());
    CO_TRY(const MappedRun run, co_await fs_.tree().map(inode, *first, most));
    runs.push_back(run);
    from = first->value + run.length;
  }
  verdict.resume = from;
  co_return runs;
}

Task<Result<>> Checker::find_bad_data(const Subject& subject, MappedRun run, Verdict& verdict) {
  const ondisk::Geometry& geometry = fs_.volume().geometry;
  AlignedBuffer buffer(geometry.block_size(), false);
  for (std::uint64_t i = 0; i < run.length; ++i) {
    const BlockNo block = run.start + i;
    const Result<> read = co_await read_volume_block(fs_.volume().device.background(), block.value, buffer.span());
    if (read) continue;
    if (!is_damage(read)) co_return read;
    // The file may have given the block up meanwhile.
    const std::uint64_t at = run.first.value + i;
    const auto now = co_await map_data(subject, at, at + 1, verdict);
    if (!now && !says_gone(now)) co_return std::unexpected(now.error());
    if (!now || now->empty() || now->front().start != block) continue;
    const std::uint64_t offset = at << geometry.block_shift();
    if (verdict.is_sound()) verdict.offset_bytes = offset;
    verdict.add({block, fmt::format("inode {}: bytes {} to {} cannot be read: {}", subject.address.value, offset,
                                    offset + geometry.block_size() - 1, read.error().describe())});
  }
  co_return Result<>{};
}

Task<Result<Verdict>> Checker::check_data(const Subject& subject, std::uint64_t from, std::uint64_t end) {
  const Volume& volume = fs_.volume();
  Verdict verdict{.kind = DamageKind::data,
                  .object = subject.address,
                  .directory = subject.directory ? subject.directory->address() : BlockNo{},
                  .remedy = Remedy::restore};
  const auto runs = co_await map_data(subject, from, end, verdict);
  verdict.is_gone = says_gone(runs);
  if (verdict.is_gone) co_return verdict;
  if (!runs) co_return std::unexpected(runs.error());
  for (const MappedRun& run : *runs) {
    AlignedBuffer buffer(run.length << volume.geometry.block_shift(), false);
    cost_bytes_ += std::max<std::uint64_t>(buffer.size(), kLeastCostBytes);
    const Result<> read =
        co_await volume.device.background().read(volume.geometry.offset_bytes(run.start), buffer.span());
    if (!read) CO_TRY_VOID(co_await find_bad_data(subject, run, verdict));
  }
  co_return verdict;
}

Task<Result<Verdict>> Checker::check_group(std::size_t index, Repairs repairs) {
  const GroupArea group = fs_.allocator().groups().at(index);
  Verdict verdict{.kind = DamageKind::group, .object = group.address()};
  Result<> sound;
  if (const Result<BitmapView> loaded = co_await bitmaps_.take(index); !loaded) sound = std::unexpected(loaded.error());
  // The group may have come from the cache. Each state of its blocks has a valid header, so they need no glock.
  std::vector<BlockNo> uncovered;
  AlignedBuffer buffer(fs_.volume().geometry.block_size(), false);
  BlockNo block = group.address();
  for (std::uint32_t i = 0; sound && i < group.length_blocks(); ++i) {
    block = group.address() + i;
    cost_bytes_ += kLeastCostBytes;
    const Result<bool> read = co_await read_sealed(fs_, block, buffer.span());
    const auto type = i == 0 ? ondisk::MetaType::resource_group : ondisk::MetaType::resource_group_bitmap;
    sound = read.and_then([&](bool) { return ondisk::check_meta_header(buffer.span(), block, type); });
    if (sound && !*read) sound = std::unexpected(ondisk::seal_error(buffer.span(), block));
    if (sound && !is_covered(fs_, buffer.span(), block)) uncovered.push_back(block);
  }
  if (!sound && !is_damage(sound)) co_return std::unexpected(sound.error());
  if (!sound)
    verdict.leave_to_fsck(
        block, fmt::format("resource group {} is damaged: {}", group.address().value, sound.error().describe()));
  else
    verdict.coverage = {.blocks = group.length_blocks(), .sealed = group.length_blocks() - uncovered.size()};
  if (!should_seal(verdict, repairs)) co_return verdict;
  CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
  CO_TRY(const GroupUse use, co_await fs_.allocator().groups().use(index, 0));
  const GlockRef glock = fs_.glocks().get(GlockType::resource_group, group.address().value);
  CO_TRY(verdict.coverage.newly_sealed, co_await seal_blocks(fs_, *glock, uncovered));
  verdict.coverage.sealed = verdict.coverage.blocks;
  co_return verdict;
}

Task<bool> Checker::is_system_inode(BlockNo address) {
  const Volume& volume = fs_.volume();
  AlignedBuffer buffer(volume.geometry.block_size(), false);
  cost_bytes_ += kLeastCostBytes;
  const Result<> read = co_await volume.device.background().read(volume.geometry.offset_bytes(address), buffer.span());
  co_return read&& ondisk::check_dinode(buffer.span(), address, volume.geometry) &&
      has_system_flag(ondisk::view<ondisk::Dinode>(buffer.span()));
}

}  // namespace corral::scrub
