#include "fs/fsck/height_probe.h"

#include <algorithm>
#include <utility>

#include <sys/stat.h>

#include "base/ondisk/validate.h"
#include "fs/fsck/inode_walk.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

/// One damaged block can imitate a wrong height. This many agree only if the height is wrong.
constexpr std::uint64_t kEnoughWitnesses = 2;

/// What a tree looks like at some height.
struct HeightTrial {
  std::uint16_t height = 0;
  std::uint64_t blocks = 0;
  std::uint64_t misfits = 0;  ///< blocks that are not what their pointer needs
  std::uint64_t end = 0;      ///< the file block after the last data
  bool loses_attributes = false;

  bool has_count_of(const Dinode& dinode) const { return misfits == 0 && !loses_attributes && blocks == dinode.blocks; }
};

/// A pointer out of the volume is damage at every height, so it is no misfit.
class TryHeight final : public WalkPolicy {
 public:
  TryHeight(const BlockSource& volume, HeightTrial& trial, std::uint64_t most_misfits)
      : volume_(volume), trial_(trial), most_misfits_(most_misfits) {}
  Ruling rule(const Pointer& pointer) override {
    // Only a tree that leads into itself has more blocks than the volume.
    if (++visits_ > volume_.blocks) trial_.misfits = most_misfits_;
    if (trial_.misfits >= most_misfits_ || !volume_.contains(pointer.block)) return {Ruling::Verdict::drop};
    if (pointer.kind == PointerKind::data || pointer.kind == PointerKind::table) trial_.end = pointer.first + 1;
    return {Ruling::Verdict::keep};
  }
  void refuse(const Pointer& pointer, const Ruling&) override {
    if (pointer.kind >= PointerKind::ea_indirect)
      trial_.loses_attributes = true;
    else if (pointer.kind != PointerKind::table)
      ++trial_.misfits;
  }

 private:
  const BlockSource& volume_;
  HeightTrial& trial_;
  std::uint64_t most_misfits_;
  std::uint64_t visits_ = 0;
};

Task<Result<HeightTrial>> try_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> dinode,
                                     std::uint32_t height, std::uint64_t most_misfits = 1) {
  HeightTrial trial{.height = static_cast<std::uint16_t>(height)};
  BlockBytes changed(dinode.begin(), dinode.end());
  view<Dinode>(changed).height = trial.height;
  TryHeight policy(volume, trial, most_misfits);
  InodeWalk walk(volume, inode, changed, policy);
  CO_TRY_VOID(co_await walk.run());
  trial.blocks = walk.blocks();
  co_return trial;
}

/// The greatest height from `least` to `most` that the indirect blocks support. Data may look like indirect blocks, so
/// a height with the right block count goes before one without.
Task<Result<HeightTrial>> tallest_tree(BlockSource& volume, BlockNo inode, std::span<const std::byte> dinode,
                                       std::uint32_t least, std::uint32_t most) {
  CO_TRY(HeightTrial tallest, co_await try_height(volume, inode, dinode, least));
  while (tallest.height < most && tallest.misfits == 0 && tallest.end != 0) {
    CO_TRY(const HeightTrial next, co_await try_height(volume, inode, dinode, tallest.height + 1u));
    if (next.misfits != 0 || (tallest.has_count_of(view<Dinode>(dinode)) && next.blocks != tallest.blocks)) break;
    tallest = next;
  }
  co_return tallest;
}

BlockNo first_pointer(std::span<const std::byte> block, std::size_t header_bytes) {
  const auto all = pointers(block, header_bytes);
  const auto used = std::ranges::find_if(all, [](const be64& pointer) { return pointer != 0; });
  return used == all.end() ? BlockNo() : BlockNo(*used);
}

/// True shows that the recorded height is not too great. False shows nothing: kernel GFS2 leaves empty indirect blocks
/// when it punches a hole.
Task<Result<bool>> first_path_is_whole(BlockSource& volume, std::span<const std::byte> dinode) {
  BlockNo block = first_pointer(dinode, sizeof(Dinode));
  for (std::uint32_t level = 1; level < view<Dinode>(dinode).height && volume.contains(block); ++level) {
    CO_TRY(const BlockBytes bytes, co_await volume.read(block));
    if (!has_meta_type(bytes, MetaType::indirect)) co_return false;
    block = first_pointer(bytes, sizeof(MetaHeader));
  }
  co_return volume.contains(block);
}

bool ends_at_eof(const BlockSource& volume, const HeightTrial& trial, const Dinode& dinode) {
  return trial.end == volume.geometry.blocks_for(dinode.size);
}

/// The dinode has bytes that are no pointers, and none past EOF.
bool looks_stuffed(const BlockSource& volume, std::span<const std::byte> block) {
  const auto& dinode = view<Dinode>(block);
  const BlockNo first = first_pointer(block, sizeof(Dinode));
  return S_ISREG(dinode.mode) && dinode.size <= volume.geometry.stuffed_bytes() && first && !volume.contains(first) &&
         std::ranges::all_of(block.subspan(sizeof(Dinode) + dinode.size),
                             [](std::byte byte) { return byte == std::byte{0}; });
}

}  // namespace

Task<Result<OtherHeight>> lower_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> block) {
  const auto& dinode = view<Dinode>(block);
  if (dinode.height == 0) co_return OtherHeight{};
  if (looks_stuffed(volume, block)) {
    CO_TRY(const HeightTrial stuffed, co_await try_height(volume, inode, block, 0));
    if (stuffed.has_count_of(dinode)) co_return OtherHeight{stuffed.height};
  }
  if (dinode.height == 1) co_return OtherHeight{};
  CO_TRY(const bool whole, co_await first_path_is_whole(volume, block));
  if (whole) co_return OtherHeight{};
  CO_TRY(const HeightTrial lower, co_await tallest_tree(volume, inode, block, 1, dinode.height - 1u));
  if (!lower.has_count_of(dinode)) co_return OtherHeight{};
  CO_TRY(const HeightTrial recorded, co_await try_height(volume, inode, block, dinode.height, UINT64_MAX));
  // The blocks of a hash table show their type, unlike a file's data.
  const bool confirmed = S_ISDIR(dinode.mode) || ends_at_eof(volume, lower, dinode);
  if (recorded.end != 0 || recorded.misfits < (confirmed ? 1 : kEnoughWitnesses)) co_return OtherHeight{};
  const auto branches =
      std::ranges::count_if(pointers(block, sizeof(Dinode)), [](const be64& pointer) { return pointer != 0; });
  co_return OtherHeight{lower.height, !confirmed && branches == 1};
}

Task<Result<OtherHeight>> greater_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> block,
                                         std::uint64_t blocks) {
  const auto& dinode = view<Dinode>(block);
  const std::uint32_t most = volume.geometry.max_height();
  if (dinode.height == 0 || dinode.height == most || dinode.blocks <= blocks) co_return OtherHeight{};
  CO_TRY(const HeightTrial greater, co_await tallest_tree(volume, inode, block, dinode.height + 1u, most));
  if (!greater.has_count_of(dinode)) co_return OtherHeight{};
  const bool confirmed = ends_at_eof(volume, greater, dinode);
  if (greater.blocks - blocks < kEnoughWitnesses && !confirmed) co_return OtherHeight{};
  co_return OtherHeight{greater.height, !confirmed};
}

Task<Result<ProvenHeight>> lost_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> block) {
  const auto& dinode = view<Dinode>(block);
  CO_TRY(const HeightTrial stuffed, co_await try_height(volume, inode, block, 0));
  const Geometry& geometry = volume.geometry;
  const bool fits_dinode = dinode.size <= geometry.stuffed_bytes();
  // A file that is all hole has no block to show its height. The least height for its size keeps every byte.
  const bool is_all_hole = stuffed.has_count_of(dinode) && !first_pointer(block, sizeof(Dinode));
  if (is_all_hole && !fits_dinode && std::in_range<std::int64_t>(dinode.size.value()))
    co_return static_cast<std::uint16_t>(geometry.height_for_blocks(geometry.blocks_for(dinode.size)));
  const bool may_be_stuffed = dinode.height == 0 || fits_dinode;
  if (may_be_stuffed && stuffed.has_count_of(dinode)) co_return stuffed.height;
  CO_TRY(const HeightTrial tree, co_await tallest_tree(volume, inode, block, 1, geometry.max_height()));
  if (tree.has_count_of(dinode) || (tree.end != 0 && ends_at_eof(volume, tree, dinode))) co_return tree.height;
  if (tree.end == 0 && may_be_stuffed) co_return stuffed.height;
  co_return std::nullopt;
}

}  // namespace corral::fsck
