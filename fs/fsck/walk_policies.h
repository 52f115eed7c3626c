/// Policies of InodeWalk that more than one pass needs.
#pragma once

#include "fs/fsck/inode_walk.h"

namespace corral::fsck {

/// Follows everything within the volume's groups and changes nothing.
class FollowBlocks : public WalkPolicy {
 public:
  explicit FollowBlocks(Volume& volume) : volume_(volume) {}
  Ruling rule(const Pointer& pointer) override {
    return volume_.map.contains(pointer.block) ? Ruling{Ruling::Verdict::keep, {}, true}
                                               : Ruling{Ruling::Verdict::drop};
  }

 protected:
  Volume& volume_;
};

/// Claims what an inode refers to, and notes the blocks with a second claim. What is below such metadata belongs to the
/// first claimant.
class ClaimBlocks : public WalkPolicy {
 public:
  explicit ClaimBlocks(Volume& volume) : volume_(volume) {}
  Ruling rule(const Pointer& pointer) override {
    using enum Ruling::Verdict;
    if (!volume_.map.contains(pointer.block)) return {drop};
    const Use before = volume_.map.use(pointer.block);
    const Use wanted = use_of(pointer.kind);
    if (before == Use::none) {
      volume_.map.set_use(pointer.block, wanted);
      return {keep, {}, true};
    }
    // Data has no marks of its own, so a data pointer that leads to something else shows only here.
    if (wanted == Use::metadata && before == Use::dinode) return {drop};
    volume_.duplicates.insert(pointer.block);
    if (wanted == Use::data) return {keep};
    if (before == Use::metadata) return {stop};
    volume_.map.set_use(pointer.block, Use::metadata);
    return {keep};
  }
  void refuse(const Pointer& pointer, const Ruling& ruling) override {
    if (ruling.fresh) volume_.map.set_use(pointer.block, Use::none);
  }

 private:
  Volume& volume_;
};

/// Gives up all claims of an inode, except on blocks that others claim as well.
class ReleaseBlocks final : public WalkPolicy {
 public:
  explicit ReleaseBlocks(Volume& volume) : volume_(volume) {}
  Ruling rule(const Pointer& pointer) override {
    const bool claimed = volume_.map.contains(pointer.block) &&
                         volume_.map.use(pointer.block) == use_of(pointer.kind) &&
                         !volume_.duplicates.contains(pointer.block);
    if (!claimed) return {Ruling::Verdict::drop};
    volume_.map.set_use(pointer.block, Use::none);
    return {Ruling::Verdict::keep};
  }
  void refuse(const Pointer& pointer, const Ruling&) override {
    volume_.map.set_use(pointer.block, use_of(pointer.kind));
  }

 private:
  Volume& volume_;
};

}  // namespace corral::fsck
