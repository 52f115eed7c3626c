/// What all passes share: the working copy of the volume, what is known of it so far, and where findings go.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include <fmt/format.h>

#include "base/ondisk/geometry.h"
#include "base/ondisk/layout.h"
#include "base/ondisk/seal.h"
#include "fs/fsck/block_map.h"
#include "fs/fsck/block_source.h"
#include "fs/fsck/findings.h"
#include "fs/fsck/inode_table.h"
#include "fs/fsck/name_balance.h"
#include "fs/fsck/working_copy.h"

namespace corral::fsck {

/// Told what is being done and how far it is; `total` 0: not known.
using Progress = std::function<void(std::string_view phase, std::uint64_t done, std::uint64_t total)>;

/// A directory whose structure is broken.
struct DamagedDirectory {
  std::string fault;            ///< what is wrong with it
  std::vector<BlockNo> blocks;  ///< those besides the dinode that it has claimed
};

/// A block that was read as metadata, and fails its checksum.
struct BrokenSeal {
  BlockNo owner;  ///< the inode, or the header of the resource group
  ondisk::MetaType type;
};

class Volume final : public BlockSource {
 public:
  /// `superblock` passed parse_superblock() on the working copy.
  Volume(WorkingCopy& copy, Findings& found, Progress tell, const ondisk::Superblock& checked)
      : BlockSource(ondisk::Geometry(checked.block_size), copy.geometry().size_bytes),
        disk(copy),
        findings(found),
        progress(std::move(tell)),
        superblock(checked) {}

  Task<Result<BlockBytes>> read(BlockNo block) override;
  void expect(BlockNo block) override {
    if (block && block.value < blocks) disk.expect(geometry.offset_bytes(block), geometry.block_size());
  }
  /// Seals the block, unless its seal is broken: only check_seals() replaces that, and says so.
  void write(BlockNo block, std::span<const std::byte> bytes) override;
  // These three look at no seal.
  Task<Result<BlockBytes>> read_data(BlockNo block);
  void write_data(BlockNo block, std::span<const std::byte> bytes) { disk.put(geometry.offset_bytes(block), bytes); }
  Task<Result<>> copy_data(BlockNo from, BlockNo to) override;
  /// As far as the passes have found.
  bool is_metadata(BlockNo block, std::span<const std::byte> bytes) const;
  bool found(Kind kind, BlockNo block, std::string problem, std::string repair) override {
    return findings.add({kind, block, std::move(problem), std::move(repair)});
  }
  bool contains(BlockNo block) const override { return map.contains(block); }
  Task<Result<bool>> is_used(BlockNo block) override;
  std::uint32_t fs_format() const override { return superblock.fs_format; }
  /// What became of a repair. One that could not be made is counted, and is no reason to stop, unless the device
  /// failed.
  Result<> excuse(Result<> done);
  BlockNo root() const { return BlockNo(superblock.root_dir.addr); }
  BlockNo master() const { return BlockNo(superblock.master_dir.addr); }
  /// A formal inode number that no inode has.
  std::uint64_t new_formal_ino() override { return next_formal_ino++; }

  WorkingCopy& disk;
  Findings& findings;
  Progress progress;
  ondisk::Superblock superblock;
  BlockMap map;
  InodeTable inodes;
  NameBalance name_balance;
  std::uint64_t next_formal_ino = 1;  ///< above all that were seen
  std::set<BlockNo> duplicates;       ///< blocks with more than one claim
  std::set<BlockNo> separated;        ///< inodes that got copies of such blocks: what is in them may be another's
  std::map<BlockNo, DamagedDirectory> damaged_directories;
  /// A journal tells the next mount to free the unlinked inodes, as in a snapshot. They are no damage then.
  bool mount_frees_unlinked = false;

  /// None while it is unknown. Every broken seal is then noted, and written blocks get no seal.
  ondisk::Epoch epoch{};
  std::map<BlockNo, std::uint32_t> lineages;  ///< by the journal's dinode; clearing a journal keeps the epoch
  std::map<BlockNo, BrokenSeal> broken_seals;
  BlockNo inode_in_check{};  ///< the owner of the blocks that are read now
  /// Optional. Runs once, before read() returns the first block that a flipped bit explains.
  std::function<Task<Result<>>()> on_flip;

 private:
  BlockNo owner_of(BlockNo block, ondisk::MetaType type) const;
};

}  // namespace corral::fsck
