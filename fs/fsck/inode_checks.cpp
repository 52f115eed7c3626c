#include "fs/fsck/inode_checks.h"

#include <sys/stat.h>

#include "base/ondisk/validate.h"
#include "fs/fsck/dinode_mend.h"

namespace corral::fsck {

using namespace ondisk;

namespace {
bool found_height(BlockSource& volume, BlockNo inode, const Dinode& dinode, std::uint32_t right) {
  return volume.found(
      Kind::dinode, inode,
      fmt::format("inode {}: height {}, but its tree has height {}", inode.value, dinode.height.value(), right),
      fmt::format("set the height to {}", right));
}

/// True if the type says otherwise. A special file has no size, and a directory counts its entries.
bool holds_stuffed_file(const Dinode& dinode) {
  return !S_ISREG(dinode.mode) && !S_ISLNK(dinode.mode) && dinode.size != 0 && dinode.entries == 0 &&
         dinode.depth == 0 && dinode.payload_format == 0 &&
         (dinode.flags & (kDinodeJournaledData | kDinodeHashedDirectory)) == 0;
}
}  // namespace

/// A directory is known by its flag for hashed ones, or by a name that leads to itself. What else the
/// volume has of its own are files.
void check_file_type(BlockSource& volume, BlockNo inode, BlockBytes& block) {
  auto& dinode = view<Dinode>(block);
  if (holds_stuffed_file(dinode) &&
      volume.found(Kind::dinode, inode,
                   fmt::format("inode {}: mode {:#o}, but it holds a file's data", inode.value, dinode.mode.value()),
                   "make it a regular file")) {
    dinode.mode = S_IFREG | (dinode.mode & 0777u);
    return volume.write(inode, block);
  }
  if (S_ISDIR(dinode.mode)) return;
  // A file may hold any bytes, but it counts no entries.
  const bool dot = dinode.height == 0 && dinode.entries != 0 && has_dot_entry(block, inode);
  const bool hashed =
      (dinode.flags & kDinodeHashedDirectory) != 0 && dinode.depth > 0 && dinode.size == sizeof(be64) << dinode.depth;
  const bool directory = dot || hashed;
  if (!directory && ((dinode.flags & kDinodeSystem) == 0 || S_ISREG(dinode.mode))) return;
  BlockBytes better = block;
  view<Dinode>(better).mode = (dinode.mode & 07777u) | (directory ? S_IFDIR : S_IFREG);
  // A directory has more to be right than a file.
  if (!check_dinode(better, inode, volume.geometry)) return;
  if (!volume.found(Kind::dinode, inode,
                    fmt::format("inode {}: mode {:#o}, but it {}", inode.value, dinode.mode.value(),
                                directory ? "holds a directory" : "is a system file"),
                    fmt::format("set it to {:#o}", view<Dinode>(better).mode.value())))
    return;
  block = std::move(better);
  volume.write(inode, block);
}

Task<Result<OtherHeight>> check_height(BlockSource& volume, BlockNo inode, BlockBytes& block) {
  auto& dinode = view<Dinode>(block);
  CO_TRY(const OtherHeight lower, co_await lower_height(volume, inode, block));
  if (!lower.height || !found_height(volume, inode, dinode, *lower.height)) co_return OtherHeight{};
  dinode.height = *lower.height;
  volume.write(inode, block);
  co_return lower;
}

std::uint32_t mode_without_acl(std::uint32_t mode) {
  return mode & (~std::uint32_t{S_IRWXG} | (mode & S_IRWXO) << 3);
}

void narrow_mode_after_loss(BlockSource& volume, BlockNo inode, BlockBytes& block, const InodeWalk& walk) {
  auto& dinode = view<Dinode>(block);
  const std::uint32_t narrowed = mode_without_acl(dinode.mode);
  if (!walk.lost_attributes() || narrowed == dinode.mode ||
      !volume.found(
          Kind::extended_attributes, inode,
          fmt::format("inode {}: an ACL may be among its lost attributes, and the mask would become the group's rights",
                      inode.value),
          fmt::format("change its mode from {:04o} to {:04o}", dinode.mode & ALLPERMS, narrowed & ALLPERMS)))
    return;
  dinode.mode = narrowed;
  volume.write(inode, block);
}

void check_block_count(BlockSource& volume, BlockNo inode, BlockBytes& block, const InodeWalk& walk) {
  auto& dinode = view<Dinode>(block);
  bool changed = walk.dinode_changed();
  // A zeroed pointer looks like a hole, and only the block count shows it.
  const std::string loss = dinode.blocks > walk.blocks() && walk.bad_pointers() == 0
                               ? fmt::format("; up to {} blocks are lost", dinode.blocks - walk.blocks())
                               : "";
  if (!walk.stopped() && !walk.directory_fault() && dinode.blocks != walk.blocks() &&
      volume.found(Kind::dinode, inode,
                   fmt::format("inode {}: says that it has {} blocks, expected {}", inode.value, dinode.blocks.value(),
                               walk.blocks()),
                   fmt::format("set it to {}{}", walk.blocks(), loss))) {
    dinode.blocks = walk.blocks();
    changed = true;
  }
  if (changed) volume.write(inode, block);
}

Task<Result<OtherHeight>> find_greater_height(BlockSource& volume, BlockNo inode, const BlockBytes& block,
                                              const InodeWalk& walk) {
  const auto& dinode = view<Dinode>(block);
  if (!S_ISREG(dinode.mode) || walk.stopped() || walk.bad_pointers() != 0) co_return OtherHeight{};
  CO_TRY(const OtherHeight greater, co_await greater_height(volume, inode, block, walk.blocks()));
  if (!greater.height || !found_height(volume, inode, dinode, *greater.height)) co_return OtherHeight{};
  co_return greater;
}

}  // namespace corral::fsck
