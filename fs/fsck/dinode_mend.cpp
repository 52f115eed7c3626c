#include "fs/fsck/dinode_mend.h"

#include <algorithm>
#include <bit>

#include <sys/stat.h>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/height_probe.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::size_t kMostRepairs = 12;

bool is_file_type(std::uint32_t mode) {
  const std::uint32_t kind = mode & S_IFMT;
  return kind == S_IFREG || kind == S_IFDIR || kind == S_IFLNK || kind == S_IFCHR || kind == S_IFBLK ||
         kind == S_IFIFO || kind == S_IFSOCK;
}

/// Of what a dinode must be whatever the inode is, how much is right.
std::size_t signs_of_dinode(const Dinode& dinode, BlockNo inode, const BlockSource& volume) {
  const std::uint64_t blocks = dinode.blocks;
  return (dinode.header.magic == kMagic ? 1u : 0u) + (dinode.header.meta_type() == MetaType::dinode ? 1u : 0u) +
         (dinode.header.format == format_of(MetaType::dinode) ? 1u : 0u) + (dinode.num.addr == inode.value ? 1u : 0u) +
         (dinode.num.formal_ino != 0 && dinode.num.formal_ino < kFormalInoLimit ? 1u : 0u) +
         (is_file_type(dinode.mode) && dinode.mode <= 0177777 ? 1u : 0u) +
         (blocks > 0 && blocks <= volume.blocks ? 1u : 0u) + (dinode.height <= volume.geometry.max_height() ? 1u : 0u);
}
constexpr std::size_t kSigns = 8;
constexpr std::size_t kMostMissingSigns = 2;

std::uint32_t likely_mode(const Dinode& dinode, std::span<const std::byte> block, BlockNo inode) {
  const bool directory = (dinode.flags & kDinodeHashedDirectory) != 0 || has_dot_entry(block, inode);
  return directory ? S_IFDIR | 0700u : S_IFREG | 0600u;
}

/// One repair, in words; empty if there is none.
std::string mend_identity(BlockSource& volume, BlockNo inode, std::span<std::byte> block) {
  auto& dinode = view<Dinode>(block);
  if (!has_meta_type(block, MetaType::dinode)) {
    dinode.header.set(MetaType::dinode);
    return "restore its header";
  }
  if (dinode.num.addr != inode.value) {
    dinode.num.addr = inode.value;
    return "set its address";
  }
  if (dinode.num.formal_ino == 0) {
    dinode.num.formal_ino = volume.new_formal_ino();
    return fmt::format("set it to {}", dinode.num.formal_ino.value());
  }
  if (!is_file_type(dinode.mode)) {
    dinode.mode = likely_mode(dinode, block, inode);
    return fmt::format("set it to {:#o}", dinode.mode.value());
  }
  return {};
}

std::string mend_directory(BlockSource& volume, std::span<std::byte> block) {
  auto& dinode = view<Dinode>(block);
  if ((dinode.flags & kDinodeHashedDirectory) == 0) {
    // It is not hashed as far as one can see, and has a tree: its names are gathered from its leaves.
    dinode.height = 0;
    return "treat it as a directory whose hash table is lost";
  }
  const std::uint64_t slots = dinode.size / sizeof(be64);
  const std::uint32_t least = volume.geometry.first_hash_depth();
  if (std::has_single_bit(slots) && slots <= std::uint64_t{1} << kDirMaxDepth && slots >= 1u << least &&
      dinode.depth != std::countr_zero(slots)) {
    dinode.depth = static_cast<std::uint16_t>(std::countr_zero(slots));
    return fmt::format("set the depth to {}", dinode.depth.value());
  }
  if (dinode.depth < least || dinode.depth > kDirMaxDepth) {
    dinode.depth = static_cast<std::uint16_t>(least);
    return fmt::format("set the depth to {}", least);
  }
  if (dinode.size != sizeof(be64) << dinode.depth) {
    dinode.size = sizeof(be64) << dinode.depth;
    return fmt::format("set the size to {}", dinode.size.value());
  }
  dinode.height =
      static_cast<std::uint16_t>(volume.geometry.height_for_blocks(volume.geometry.directory_data_blocks(dinode.size)));
  return fmt::format("set the height to {}", dinode.height.value());
}

/// A misdirected write has put another inode's dinode here. With a new address it would show that inode's contents.
Task<Result<bool>> is_foreign_copy(BlockSource& volume, BlockNo inode, const Dinode& dinode) {
  const BlockNo home(dinode.num.addr);
  if (home == inode || !volume.contains(home)) co_return false;
  CO_TRY(const BlockBytes original, co_await volume.read(home));
  co_return check_dinode(original, home, volume.geometry) &&
      view<Dinode>(original).num.formal_ino.value() == dinode.num.formal_ino;
}

Task<Result<std::string>> mend_height(BlockSource& volume, BlockNo inode, std::span<std::byte> block) {
  auto& dinode = view<Dinode>(block);
  const bool is_impossible = dinode.height > volume.geometry.max_height() ||
                             (dinode.height == 0 && dinode.size > volume.geometry.stuffed_bytes());
  if (!S_ISREG(dinode.mode) || !is_impossible) co_return "";
  CO_TRY(const ProvenHeight height, co_await lost_height(volume, inode, block));
  if (!height || *height == dinode.height) co_return "";
  dinode.height = *height;
  co_return fmt::format("set the height to {}", *height);
}

std::string mend_shape(BlockSource& volume, std::span<std::byte> block) {
  auto& dinode = view<Dinode>(block);
  const Geometry& geometry = volume.geometry;
  const bool tree_allowed = S_ISREG(dinode.mode) || S_ISDIR(dinode.mode);
  // Dropping the tree would lose a file whose only damage is in its type.
  const auto all = pointers(block, sizeof(Dinode));
  const bool has_tree = dinode.height > 0 && dinode.blocks > 1 && std::ranges::all_of(all, [&](be64 pointer) {
                          return pointer == 0 || volume.contains(BlockNo(pointer));
                        });
  if (has_tree && dinode.size != 0 && !S_ISREG(dinode.mode) && dinode.depth == 0 &&
      (dinode.flags & kDinodeHashedDirectory) == 0) {
    dinode.mode = S_IFREG | (dinode.mode & 0777u);
    return "make it a regular file";
  }
  if (dinode.height > 0 && !tree_allowed) {
    dinode.height = 0;
    return "set the height to 0";
  }
  if (dinode.height > geometry.max_height()) return S_ISDIR(dinode.mode) ? mend_directory(volume, block) : "";
  if (S_ISDIR(dinode.mode) && (dinode.flags & kDinodeHashedDirectory) != 0) return mend_directory(volume, block);
  if (dinode.height == 0 && dinode.size > geometry.stuffed_bytes()) {
    dinode.size = geometry.stuffed_bytes();
    return fmt::format("set the size to {}; any data past it is lost", dinode.size.value());
  }
  if (dinode.size >> 63 != 0) {
    const std::uint64_t reach = dinode.height == 0 ? 0 : geometry.height_capacity_blocks(dinode.height);
    dinode.size = std::min(reach << geometry.block_shift(), (std::uint64_t{1} << 63) - 1);
    return fmt::format("set the size to {}", dinode.size.value());
  }
  if (S_ISDIR(dinode.mode)) return mend_directory(volume, block);
  if (dinode.depth > kDirMaxDepth) {
    dinode.depth = 0;
    return "set the depth to 0";
  }
  return {};
}

}  // namespace

bool has_dot_entry(std::span<const std::byte> block, BlockNo inode) {
  for (std::size_t at = sizeof(Dinode); at + dirent_bytes(1) <= block.size();) {
    const auto& dirent = view<Dirent>(block, at);
    if (dirent.inum.addr == inode.value && dirent.name_length == 1 && name_of(dirent) == "." &&
        dirent.hash == name_hash("."))
      return true;
    if (dirent.record_length < sizeof(Dirent) || dirent.record_length % 8 != 0) break;
    at += dirent.record_length;
  }
  return false;
}

bool is_in_impossible_goal(const BlockSource& volume, std::span<const std::byte> block, std::size_t bit) {
  return has_meta_type(block, MetaType::dinode) && bit / 8 - offsetof(Dinode, goal_meta) < sizeof(Dinode::goal_meta) &&
         !volume.contains(BlockNo(view<Dinode>(block).goal_meta));
}

Task<Result<bool>> mend_dinode(BlockSource& volume, BlockNo inode, std::span<std::byte> block) {
  if (signs_of_dinode(view<Dinode>(block), inode, volume) + kMostMissingSigns < kSigns) co_return false;
  CO_TRY(const bool is_foreign, co_await is_foreign_copy(volume, inode, view<Dinode>(block)));
  if (is_foreign) co_return false;
  struct Repair {
    std::string problem;
    std::string repair;
  };
  BlockBytes better(block.begin(), block.end());
  std::vector<Repair> repairs;
  for (;;) {
    auto sound = check_dinode(better, inode, volume.geometry);
    if (sound) break;
    std::string repair = mend_identity(volume, inode, better);
    if (repair.empty()) {
      CO_TRY(repair, co_await mend_height(volume, inode, better));
    }
    if (repair.empty()) repair = mend_shape(volume, better);
    if (repair.empty() || repairs.size() == kMostRepairs) co_return false;
    repairs.push_back({sound.error().describe(), std::move(repair)});
  }
  // Only what leads to a sound inode is worth a question.
  for (Repair& one : repairs)
    if (!volume.found(Kind::dinode, inode, std::move(one.problem), std::move(one.repair))) co_return false;
  std::ranges::copy(better, block.begin());
  volume.write(inode, block);
  co_return true;
}

}  // namespace corral::fsck
