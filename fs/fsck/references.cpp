#include "fs/fsck/references.h"

#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/inode_walk.h"

namespace corral::fsck {

using namespace ondisk;

class References::Collector final : public WalkPolicy {
 public:
  Collector(Volume& volume, References& references) : volume_(volume), references_(references) {}

  /// Returns false if a part of the tree is damaged.
  Task<Result<bool>> visit_tree(BlockNo top) {
    bool whole = true;
    named_ = {top};
    while (!named_.empty()) {
      const BlockNo inode = named_.back();
      named_.pop_back();
      CO_TRY(const bool intact, co_await visit(inode));
      whole &= intact;
    }
    co_return whole;
  }

  Ruling rule(const Pointer& pointer) override {
    if (!is_on_device(pointer.block)) return {Ruling::Verdict::drop};
    const Use before = references_.use(pointer.block);
    if (before > Use::data) return {Ruling::Verdict::drop};
    set_use(pointer.block, use_of(pointer.kind));
    return {.fresh = before == Use::none};
  }
  void refuse(const Pointer& pointer, const Ruling& ruling) override {
    set_use(pointer.block, ruling.fresh ? Use::none : Use::data);
  }
  void see_entry(const Dirent& dirent) override {
    if (name_of(dirent) != "." && name_of(dirent) != "..") named_.emplace_back(dirent.inum.addr);
  }

 private:
  bool is_on_device(BlockNo block) const {
    return block > volume_.geometry.superblock() && block.value < volume_.blocks;
  }
  void set_use(BlockNo block, Use use) { references_.uses_.set(block.value, static_cast<std::uint8_t>(use)); }

  Task<Result<bool>> visit(BlockNo inode) {
    if (!is_on_device(inode)) co_return false;
    if (references_.use(inode) == Use::dinode) co_return true;
    CO_TRY(BlockBytes block, co_await volume_.read(inode));
    if (!check_dinode(block, inode, volume_.geometry)) co_return false;
    set_use(inode, Use::dinode);
    InodeWalk walk(volume_, inode, block, *this);
    CO_TRY_VOID(co_await walk.run());
    co_return !walk.directory_fault();
  }

  Volume& volume_;
  References& references_;
  std::vector<BlockNo> named_;  ///< inodes that are still to be visited
};

Task<Result<References>> References::collect(Volume& volume) {
  References references(volume.blocks);
  Collector collector(volume, references);
  volume.progress("referenced blocks", 0, 0);
  // A system file that has lost its name can be recreated.
  CO_TRY_VOID(co_await collector.visit_tree(volume.master()));
  CO_TRY(references.complete_, co_await collector.visit_tree(volume.root()));
  co_return references;
}

BlockNo References::first(BlockNo begin, BlockNo end) const {
  for (std::uint64_t block = begin.value; block < end.value; ++block) {
    if (uses_.byte(block - block % kBlocksPerBitmapByte) == 0)
      block |= kBlocksPerBitmapByte - 1;
    else if (uses_.get(block) != 0)
      return BlockNo(block);
  }
  return end;
}

}  // namespace corral::fsck
