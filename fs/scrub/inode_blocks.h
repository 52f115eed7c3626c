/// The blocks of one mounted inode, as fsck's checks read and repair them. The caller holds the inode's glock.
///
/// Reads go to the disk, because the cache would hide damage there, and they leave the cache as it is. Only a block
/// whose latest state is not in its place yet comes from the cache. Repairs stay here until log_changes().
#pragma once

#include <map>
#include <set>

#include "fs/core/filesystem.h"
#include "fs/fsck/block_source.h"
#include "fs/scrub/bitmap_copies.h"
#include "fs/scrub/verdict.h"

namespace corral::scrub {

class InodeBlocks final : public fsck::BlockSource {
 public:
  /// Without `bitmaps` no resource group is looked at. Findings go to `verdict`.
  InodeBlocks(Filesystem& filesystem, Glock& glock, BitmapCopies* bitmaps, Verdict& verdict);

  /// A block with a bad sector is a finding, and reads as zeros. A flipped bit is restored.
  Task<Result<fsck::BlockBytes>> read(BlockNo block) override;
  /// Only the separation of duplicates copies data, which a scrub leaves to fsck.
  Task<Result<>> copy_data(BlockNo, BlockNo) override { co_return fail(EOPNOTSUPP); }
  /// Reads another inode's block from the disk. A bad sector gives zeros, and no finding.
  Task<Result<fsck::BlockBytes>> peek(BlockNo block);
  /// For an inode whose blocks on the disk were checked a moment ago.
  void trust_cache() { trusts_cache_ = true; }
  void write(BlockNo block, std::span<const std::byte> bytes) override;
  bool found(fsck::Kind kind, BlockNo block, std::string problem, std::string repair) override;
  bool contains(BlockNo block) const override;
  Task<Result<bool>> is_used(BlockNo block) override;
  std::uint64_t new_formal_ino() override;
  std::uint32_t fs_format() const override { return fs_.superblock().fs_format; }

  /// For a block that a pointer names and no group contains. If the device has it, the rindex may have lost a group
  /// with intact files, so nothing may be cut off. Returns true then, with a finding for fsck.
  bool suspects_index(BlockNo block);
  /// Adds a finding unless the bitmap has the blocks in this state.
  Task<Result<>> expect_state(ondisk::BlockState state, Extent extent);
  bool is_system(Extent extent) const { return fs_.volume().system_extents.overlap(extent.start, extent.length); }
  bool loses_attributes() const { return loses_attributes_; }
  std::uint64_t reads() const { return reads_; }
  /// True if a check has held the glock for long enough, or for longer than its waiters should wait.
  bool should_yield() const;

  struct FailedSeal {
    Error error;
    fsck::BlockBytes bytes;  ///< as read() has returned them
    bool is_misplaced = false;
    std::optional<std::size_t> flipped_bit{};
  };
  /// Probes read data and foreign blocks too, so only those in metadata() count.
  const std::map<BlockNo, FailedSeal>& failed_seals() const { return failed_seals_; }
  /// One of those, with the repairs so far.
  const fsck::BlockBytes& as_repaired(BlockNo block) const;
  /// The blocks below the dinode that the examination has accepted as the inode's metadata.
  const std::set<BlockNo>& metadata() const { return metadata_; }
  void set_metadata(std::set<BlockNo> metadata) { metadata_ = std::move(metadata); }
  /// Those of them, and the dinode, that have no seal of the volume's epoch.
  std::vector<BlockNo> uncovered() const;

  std::size_t changed_blocks() const { return changes_.size(); }
  /// False if another inode is using one of the changed blocks. log_changes() must follow without a wait.
  bool owns_changes();
  void log_changes(Transaction& transaction);

 private:
  fsck::BlockBytes note_failed_seal(BlockNo block, fsck::BlockBytes bytes);

  Filesystem& fs_;
  Glock& glock_;
  BitmapCopies* bitmaps_;
  Verdict& verdict_;
  std::map<BlockNo, fsck::BlockBytes> changes_;
  std::set<BlockNo> unreadable_;
  std::set<BlockNo> metadata_;
  std::set<BlockNo> uncovered_;
  std::map<BlockNo, FailedSeal> failed_seals_;
  bool trusts_cache_ = false;
  std::uint64_t reads_ = 0;
  bool loses_attributes_ = false;
};

}  // namespace corral::scrub
