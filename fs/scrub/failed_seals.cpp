#include "fs/scrub/failed_seals.h"

#include <algorithm>

#include <dirent.h>
#include <sys/stat.h>

#include "base/ondisk/dirent_walker.h"
#include "fs/fsck/dinode_mend.h"

namespace corral::scrub {

namespace {

bool is_in_field(std::size_t bit, std::size_t offset, std::size_t size) {
  return bit / 8 - offset < size;
}

bool has_dirents(std::span<const std::byte> bytes) {
  if (ondisk::has_meta_type(bytes, ondisk::MetaType::leaf)) return true;
  const auto& dinode = ondisk::view<ondisk::Dinode>(bytes);
  return ondisk::has_meta_type(bytes, ondisk::MetaType::dinode) && S_ISDIR(dinode.mode) &&
         (dinode.flags & ondisk::kDinodeHashedDirectory) == 0;
}

/// The entry whose inode or type has this bit, or null.
const ondisk::Dirent* entry_with_bit(std::span<const std::byte> bytes, BlockNo block, std::size_t bit) {
  ondisk::DirentWalker walker(bytes, block);
  while (const ondisk::Dirent* dirent = walker.next().value_or(nullptr)) {
    if (is_in_field(bit, walker.offset_bytes(), sizeof(dirent->inum)) ||
        is_in_field(bit, walker.offset_bytes() + offsetof(ondisk::Dirent, type), sizeof(dirent->type)))
      return dirent;
  }
  return nullptr;
}

/// The examination has found nothing wrong with the restored block. These are the fields that an fsck corrects because
/// of what lies outside the inode.
Task<Result<bool>> fits_other_inodes(InodeBlocks& blocks, fsck::BlockBytes restored, BlockNo block, std::size_t bit) {
  if (ondisk::has_meta_type(restored, ondisk::MetaType::dinode) &&
      is_in_field(bit, offsetof(ondisk::Dinode, nlink), sizeof(ondisk::Dinode::nlink)))
    co_return false;
  if (fsck::is_in_impossible_goal(blocks, restored, bit)) co_return false;
  const ondisk::Dirent* entry = has_dirents(restored) ? entry_with_bit(restored, block, bit) : nullptr;
  if (entry == nullptr || ondisk::is_unused(*entry)) co_return true;
  const BlockNo named(entry->inum.addr);
  if (!blocks.contains(named)) co_return false;
  // Without its glock this may be an old state, but an inode keeps its number and its type.
  CO_TRY(const fsck::BlockBytes bytes, co_await blocks.peek(named));
  const auto& dinode = ondisk::view<ondisk::Dinode>(bytes);
  co_return ondisk::check_dinode(bytes, named, blocks.geometry).has_value() &&
      dinode.num.formal_ino.value() == entry->inum.formal_ino&& IFTODT(dinode.mode.value()) == entry->type;
}

/// Where the flipped bit may be in a pointer: the block that the pointer names on the disk, if that is in use.
Task<Result<BlockNo>> block_in_dispute(InodeBlocks& blocks, fsck::BlockBytes bytes, std::size_t bit) {
  using ondisk::MetaType;
  const auto& dinode = ondisk::view<ondisk::Dinode>(bytes);
  const MetaType type = dinode.header.meta_type();
  const std::size_t offset = bit / 64 * sizeof(ondisk::be64);
  const bool is_pointer =
      type == MetaType::dinode
          ? offset == offsetof(ondisk::Dinode, eattr) || (offset >= sizeof(ondisk::Dinode) && dinode.height != 0)
          : offset >= sizeof(ondisk::MetaHeader) && (type == MetaType::indirect || type == MetaType::ea_block);
  if (!is_pointer || !blocks.contains(BlockNo(ondisk::view<ondisk::be64>(bytes, offset)))) co_return BlockNo();
  ondisk::flip_bit(bytes, bit);
  const BlockNo named(ondisk::view<ondisk::be64>(bytes, offset));
  if (!blocks.contains(named) || blocks.is_system({named, 1})) co_return BlockNo();
  CO_TRY(const bool is_used, co_await blocks.is_used(named));
  co_return is_used ? named : BlockNo();
}

/// A wrong pointer may lead into another file, which only fsck can see. A leaf names its directory, though.
bool has_unprovable_pointers(std::span<const std::byte> bytes) {
  const auto& dinode = ondisk::view<ondisk::Dinode>(bytes);
  const ondisk::MetaType type = dinode.header.meta_type();
  if (type == ondisk::MetaType::dinode) return dinode.eattr != 0 || (dinode.height != 0 && !S_ISDIR(dinode.mode));
  return type == ondisk::MetaType::indirect || type == ondisk::MetaType::ea_block;
}

std::string in_inode(const Verdict& verdict, const std::string& text) {
  return fmt::format("inode {}: {}", verdict.object.value, text);
}

}  // namespace

Task<Result<bool>> judge_failed_seals(InodeBlocks& blocks, const fsck::BlockBytes& dinode,
                                      const std::optional<DirectoryRemains>& remains, Verdict& verdict) {
  const auto is_own = [&](BlockNo block) { return block == verdict.object || blocks.metadata().contains(block); };
  const auto own_failures =
      std::ranges::count_if(blocks.failed_seals(), is_own, [](const auto& one) { return one.first; });
  for (const auto& [block, failed] : blocks.failed_seals()) {
    const std::string problem = in_inode(verdict, failed.error.describe());
    if (failed.is_misplaced && !verdict.is_sound()) verdict.add({block, problem});
    if (!is_own(block)) continue;
    fsck::BlockBytes bytes = block == verdict.object ? dinode : blocks.as_repaired(block);
    if (failed.flipped_bit) {
      // An fsck that clears a pointer also changes the block count, and each may be one bit.
      bool is_confirmed = own_failures == 1 && verdict.is_sound() && verdict.remedy == Remedy::repair;
      if (is_confirmed) {
        CO_TRY(is_confirmed, co_await fits_other_inodes(blocks, bytes, block, *failed.flipped_bit));
      }
      if (!is_confirmed) {
        verdict.leave_to_fsck(block, problem);
        continue;
      }
      CO_TRY(verdict.disputed, co_await block_in_dispute(blocks, bytes, *failed.flipped_bit));
      verdict.add({block, problem,
                   fmt::format("restore it exactly: bit {} of byte {} has flipped", *failed.flipped_bit % 8,
                               *failed.flipped_bit / 8)});
      blocks.write(block, bytes);
      co_return true;
    }
    const bool is_freed = remains && std::ranges::contains(remains->old_blocks, block);
    if (is_freed || ondisk::seal_of(bytes, block) == ondisk::Seal::intact) continue;
    if (has_unprovable_pointers(bytes)) {
      verdict.leave_to_fsck(block, problem);
      continue;
    }
    verdict.add({block, problem, "give it a new checksum"});
    verdict.losses.push_back(
        fmt::format("what damage has changed in block {}, whose contents could not be verified", block.value));
    ++verdict.unverified;
    blocks.write(block, bytes);
  }
  co_return false;
}

}  // namespace corral::scrub
