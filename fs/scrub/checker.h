/// Checks, and repairs, one object of a mounted volume under its own glock.
///
/// An inode is reached through a name or through the bitmap. Its glock is taken while that still proves that the block
/// is a dinode, and then keeps it one. So a concurrent change on any node can never look like damage. A repair examines
/// the inode again under exclusive glocks.
#pragma once

#include <string>

#include "fs/scrub/inode_blocks.h"

namespace corral::scrub {

/// A name in a directory that the caller keeps from being freed, or else an address.
struct Subject {
  InodeRef directory{};
  std::string name{};
  BlockNo address{};
};

class Checker {
 public:
  explicit Checker(Filesystem& filesystem);

  /// `seals` only adds the seals that an object without problems lacks. `all` includes that.
  enum class Repairs : std::uint8_t { none, seals, block_count, all };
  /// `from` is Verdict::resume of the last call. Damage is no error.
  Task<Result<Verdict>> check_inode(const Subject& subject, Repairs repairs, std::uint64_t from = 0);
  /// Whether check_inode() holds the repair back, until look_for() has found the disputed block.
  bool awaits_owner(const Verdict& verdict) const {
    return verdict.remedy == Remedy::repair && verdict.disputed && verdict.disputed != with_other_pointer_;
  }
  /// Like check_inode() without repairs. It sets Verdict::has_sought.
  Task<Result<Verdict>> look_for(BlockNo block, const Subject& subject, std::uint64_t from);
  /// Reads a part of the file blocks [from, end). The glock is not held during the reads.
  Task<Result<Verdict>> check_data(const Subject& subject, std::uint64_t from, std::uint64_t end = UINT64_MAX);
  Task<Result<Verdict>> check_group(std::size_t index, Repairs repairs);
  /// Looks at the disk without a glock.
  Task<bool> is_system_inode(BlockNo address);

  BitmapCopies& bitmaps() { return bitmaps_; }
  /// The bytes read so far, where no read counts for less than kLeastCostBytes.
  std::uint64_t cost_bytes() const { return cost_bytes_; }
  static constexpr std::uint64_t kLeastCostBytes = std::uint64_t{32} << 10;

 private:
  struct Locked;
  Task<Result<Locked>> lock(const Subject& subject, Repairs repairs);
  Task<Result<Verdict>> examine(const Subject& subject, Repairs repairs, std::uint64_t from);
  Task<Result<>> examine_locked(Locked& locked, InodeBlocks& blocks, Repairs repairs, std::uint64_t from,
                                Verdict& verdict);
  Task<Result<>> count_and_seal(Locked& locked, InodeBlocks& blocks, Repairs repairs, std::uint64_t from,
                                Verdict& verdict);
  bool should_seal(const Verdict& verdict, Repairs repairs);
  Task<Result<>> judge_destroyed(Locked& locked, std::string problem, Repairs repairs, Verdict& verdict);
  Task<Result<>> check_entry(Locked& locked, const ondisk::Dinode& dinode, Repairs repairs, Verdict& verdict);
  Task<Result<std::vector<MappedRun>>> map_data(const Subject& subject, std::uint64_t from, std::uint64_t end,
                                                Verdict& verdict);
  Task<Result<>> find_bad_data(const Subject& subject, MappedRun run, Verdict& verdict);

  Filesystem& fs_;
  BitmapCopies bitmaps_;
  std::uint64_t cost_bytes_ = 0;
  BlockNo sought_{};
  BlockNo with_other_pointer_{};  ///< the last block that look_for() has found
};

}  // namespace corral::scrub
