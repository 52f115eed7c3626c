#include "fs/fsck/duplicate_pass.h"

#include <algorithm>

#include "fs/fsck/inode_checks.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;
using Verdict = Ruling::Verdict;

namespace {

struct Claim {
  BlockNo inode;
  Use use;
};
using Claims = std::map<BlockNo, std::vector<Claim>>;

/// Notes which inodes claim the duplicate blocks.
class CollectClaims final : public WalkPolicy {
 public:
  CollectClaims(Volume& volume, Claims& claims) : volume_(volume), claims_(claims) {}

  Ruling rule(const Pointer& pointer) override {
    if (!volume_.map.contains(pointer.block)) return {Verdict::drop};
    if (!volume_.duplicates.contains(pointer.block)) return {Verdict::keep};
    const Use use = use_of(pointer.kind);
    auto& all = claims_[pointer.block];
    const bool known = use == Use::metadata && std::ranges::count(all, Use::metadata, &Claim::use) > 0;
    all.push_back({volume_.inode_in_check, use});
    // What hangs below metadata is the first claimant's.
    return {known ? Verdict::stop : Verdict::keep};
  }
  void refuse(const Pointer& pointer, const Ruling&) override {
    auto claims = claims_.find(pointer.block);
    if (claims != claims_.end() && !claims->second.empty()) claims->second.pop_back();
  }

 private:
  Volume& volume_;
  Claims& claims_;
};

/// Gives an inode copies of what is not its own.
class Separate final : public WalkPolicy {
 public:
  Separate(Volume& volume, const std::map<BlockNo, Claim>& owners, std::map<BlockNo, Pointer>& taken,
           const std::set<BlockNo>& unverified, BlockNo inode)
      : volume_(volume), owners_(owners), taken_(taken), unverified_(unverified), inode_(inode) {}

  Ruling rule(const Pointer& pointer) override {
    if (!volume_.map.contains(pointer.block)) return {Verdict::drop};
    auto owner = owners_.find(pointer.block);
    if (owner == owners_.end() && !pointer.below_copy) return {Verdict::keep};
    if (!pointer.below_copy) {
      const bool own = owner->second.inode == inode_ && owner->second.use == use_of(pointer.kind);
      if (own && taken_.try_emplace(pointer.block, pointer).second) return {Verdict::keep};
      // A tree that leads into itself has no copy. If two branches join, the second may be the right one.
      if (own && pointer.kind != PointerKind::data) {
        const Pointer& earlier = taken_.at(pointer.block);
        if (pointer.kind != PointerKind::indirect || pointer.first < earlier.first + earlier.span)
          return {Verdict::drop};
      }
      if (pointer.kind == PointerKind::leaf) return {Verdict::keep};
      // The checksums show whose pointer is wrong, and a copy would give it another file's data.
      if (unverified_.contains(inode_) && !unverified_.contains(owner->second.inode)) return {Verdict::drop};
    }
    const auto copy = volume_.map.allocate(use_of(pointer.kind));
    lacks_space_ |= !copy;
    if (copy && pointer.kind == PointerKind::data && volume_.map.use(pointer.block) == Use::metadata)
      data_from_metadata_.emplace_back(pointer.block, *copy);
    return copy ? Ruling{Verdict::copy, *copy} : Ruling{Verdict::skip};
  }
  void refuse(const Pointer&, const Ruling& ruling) override {
    if (ruling.verdict == Verdict::copy) volume_.map.set_use(ruling.place, Use::none);
  }
  void abandon(const Pointer& pointer, const Ruling& ruling) override {
    volume_.map.set_use(ruling.verdict == Verdict::copy ? ruling.place : pointer.block, Use::none);
  }
  bool repairs() const override { return !lacks_space_; }
  bool lacks_space() const { return lacks_space_; }
  /// The data blocks that another pointer keeps as metadata, each with its copy.
  const std::vector<std::pair<BlockNo, BlockNo>>& data_from_metadata() const { return data_from_metadata_; }

 private:
  Volume& volume_;
  const std::map<BlockNo, Claim>& owners_;
  std::map<BlockNo, Pointer>& taken_;
  const std::set<BlockNo>& unverified_;
  BlockNo inode_;
  bool lacks_space_ = false;
  std::vector<std::pair<BlockNo, BlockNo>> data_from_metadata_;
};

class DuplicatePass {
 public:
  explicit DuplicatePass(Volume& volume) : volume_(volume) {}
  Task<Result<>> run();

 private:
  Task<Result<>> walk_all(WalkPolicy& policy);
  Task<Result<>> collect();
  void choose_owners();
  Task<Result<>> separate(BlockNo inode);

  Volume& volume_;
  Claims claims_;
  std::map<BlockNo, Claim> owners_;
  std::map<BlockNo, std::vector<BlockNo>> foreign_;  ///< by inode
  std::map<BlockNo, Pointer> taken_;                 ///< the pointer that keeps each block
  std::set<BlockNo> unverified_;                     ///< inodes with a block that fails its checksum
  bool declined_ = false;
};

/// The inodes whose checksums hold come first, so that they become the owners.
Task<Result<>> DuplicatePass::walk_all(WalkPolicy& policy) {
  const std::size_t count = volume_.inodes.inodes().size();
  std::size_t done = 0;
  for (const bool is_unverified : {false, true}) {
    for (const InodeRecord& record : volume_.inodes.inodes()) {
      if (record.is(InodeRecord::kGone) || unverified_.contains(record.number()) != is_unverified) continue;
      volume_.progress("duplicate blocks", done++, 2 * count);
      volume_.inode_in_check = record.number();
      CO_TRY(BlockBytes block, co_await volume_.read(record.number()));
      InodeWalk walk(volume_, record.number(), block, policy);
      CO_TRY_VOID(co_await walk.run());
    }
  }
  co_return Result<>{};
}

Task<Result<>> DuplicatePass::collect() {
  for (const auto& [block, broken] : volume_.broken_seals)
    if (volume_.map.contains(block) && volume_.map.use(block) >= Use::metadata) unverified_.insert(broken.owner);
  // A stray pointer may have reached a subtree before its owner did, and have taken it for one of another height.
  if (!unverified_.empty()) {
    volume_.map.forget_pointers();
    ClaimBlocks again(volume_);
    CO_TRY_VOID(co_await walk_all(again));
  }
  CollectClaims collect(volume_, claims_);
  co_return co_await walk_all(collect);
}

/// An inode's own block comes first, and then metadata, which shows what it is. Among equals the first claim wins,
/// because only its walk has continued below the block.
void DuplicatePass::choose_owners() {
  const auto is_data = [](const Claim& claim) { return claim.use != Use::metadata; };
  for (BlockNo block : volume_.duplicates) {
    const auto& claims = claims_[block];
    if (volume_.inodes.find(block) != nullptr) {
      owners_[block] = {block, Use::dinode};
    } else if (claims.empty()) {
      volume_.map.set_use(block, Use::none);
      continue;
    } else {
      owners_[block] = std::ranges::min(claims, {}, is_data);
      volume_.map.set_use(block, owners_[block].use);
    }
    bool first = true;
    for (const Claim& claim : claims) {
      const bool own = claim.inode == owners_[block].inode && claim.use == owners_[block].use && first;
      if (own) first = false;
      if (!own) foreign_[claim.inode].push_back(block);
    }
  }
}

Task<Result<>> DuplicatePass::separate(BlockNo inode) {
  CO_TRY(BlockBytes block, co_await volume_.read(inode));
  auto foreign = foreign_.find(inode);
  if (foreign != foreign_.end()) {
    const BlockNo first = foreign->second.front();
    const BlockNo owner = owners_.at(first).inode;
    const bool accepted = volume_.found(
        Kind::duplicate_block, first,
        fmt::format("inode {}: {} of its blocks {} used twice (block {}, {} {})", inode.value, foreign->second.size(),
                    foreign->second.size() == 1 ? "is" : "are", first.value, owner == inode ? "by" : "also by",
                    owner == inode ? "itself" : fmt::format("inode {}", owner.value)),
        unverified_.contains(inode) && !unverified_.contains(owner)
            ? "take them from it, because it fails a checksum; its own contents there are lost"
            : "give it its own copies; one of the owners has lost its own contents there");
    declined_ |= !accepted;
    if (!accepted) co_return Result<>{};
    volume_.separated.insert(inode);
  }
  Separate policy(volume_, owners_, taken_, unverified_, inode);
  InodeWalk walk(volume_, inode, block, policy);
  CO_TRY_VOID(co_await walk.run());
  // Nothing shows which owner is the damaged one, so neither may lose the block.
  if (policy.lacks_space())
    co_return fail(ENOSPC,
                   "inode {} needs copies of the blocks that it shares, and the volume is full. The repairs were not "
                   "written. Delete a file that the report does not name, and run fsck.corral again",
                   inode.value);
  // A file's data may look like an indirect block, and may have been repaired as one.
  for (const auto& [original, copy] : policy.data_from_metadata()) {
    AlignedBuffer data(volume_.geometry.block_size());
    CO_TRY_VOID(co_await volume_.disk.read_unchanged(volume_.geometry.offset_bytes(original), data.span()));
    volume_.write_data(copy, data.span());
  }
  narrow_mode_after_loss(volume_, inode, block, walk);
  auto& dinode = view<Dinode>(block);
  bool changed = walk.dinode_changed();
  if (foreign != foreign_.end() && !walk.directory_fault() && dinode.blocks != walk.blocks()) {
    dinode.blocks = walk.blocks();
    changed = true;
  }
  if (changed) volume_.write(inode, block);
  co_return Result<>{};
}

Task<Result<>> DuplicatePass::run() {
  CO_TRY_VOID(co_await collect());
  choose_owners();
  std::set<BlockNo> concerned;
  for (const auto& [block, claims] : claims_) {
    for (const Claim& claim : claims)
      concerned.insert(claim.inode);
  }
  std::size_t done = 0;
  for (BlockNo inode : concerned) {
    volume_.progress("duplicate blocks", concerned.size() + done++, 2 * concerned.size());
    CO_TRY_VOID(co_await separate(inode));
  }
  if (!declined_) volume_.duplicates.clear();
  co_return Result<>{};
}

}  // namespace

Task<Result<>> separate_duplicates(Volume& volume) {
  if (volume.duplicates.empty()) co_return Result<>{};
  DuplicatePass pass(volume);
  co_return co_await pass.run();
}

}  // namespace corral::fsck
