/// Runs fsck's checks on one inode whose dinode is valid, and adds what only a directory's own entries can show.
#pragma once

#include <optional>
#include <set>
#include <unordered_set>

#include "base/ondisk/directory_plan.h"
#include "fs/fsck/inode_walk.h"
#include "fs/scrub/inode_blocks.h"

namespace corral::scrub {

/// What a damaged directory is rebuilt from.
struct DirectoryRemains {
  std::vector<ondisk::NameEntry> entries;
  std::vector<BlockNo> old_blocks;
  std::uint64_t attribute_blocks = 0;
  std::uint32_t nlink = 2;
};

class InodeExamination final : private fsck::WalkPolicy {
 public:
  struct Options {
    bool for_repair = false;  ///< the whole inode is examined at once, and a directory's entries are kept
    std::uint64_t from = 0;   ///< Verdict::resume of the last slice
    std::optional<ondisk::InodeIdentity> parent{};
    bool is_quota_change = false;  ///< the blocks of such a file are metadata
    BlockNo sought{};              ///< see Verdict::has_sought
  };
  InodeExamination(InodeBlocks& blocks, fsck::BlockBytes& dinode, Verdict& verdict, Options options)
      : blocks_(blocks), dinode_(dinode), verdict_(verdict), options_(options) {}

  /// Returns the remains if a directory must be rebuilt. Other repairs are in the blocks.
  Task<Result<std::optional<DirectoryRemains>>> run();

 private:
  fsck::Ruling rule(const fsck::Pointer& pointer) override;
  void refuse(const fsck::Pointer& pointer, const fsck::Ruling& ruling) override;
  void see_entry(const ondisk::Dirent& dirent) override;
  bool see_dirent_block(BlockNo address, std::span<std::byte> block, bool starts_names) override;
  bool repairs() const override { return true; }

  const ondisk::Dinode& dinode() const { return ondisk::view<ondisk::Dinode>(dinode_); }
  bool is_outside_slice(const fsck::Pointer& pointer);
  void lose(const fsck::Pointer& pointer);
  void list_lost_data();
  void lose_attributes();
  void note_fault(std::string text);
  Task<Result<>> check_quota_changes();
  Task<Result<>> check_allocation();
  void check_counts_and_dots();
  std::optional<DirectoryRemains> judge_directory(const fsck::InodeWalk& walk);

  InodeBlocks& blocks_;
  fsck::BlockBytes& dinode_;
  Verdict& verdict_;
  const Options options_;
  std::set<BlockNo> metadata_;
  std::vector<Extent> data_;
  std::vector<std::pair<std::uint64_t, std::uint64_t>> lost_;  ///< ranges of file blocks

  // Of a directory.
  DirectoryRemains remains_;
  std::string fault_;
  std::uint32_t names_ = 0;  ///< without "." and ".."
  std::unordered_set<std::string> seen_names_;
  std::optional<ondisk::InodeIdentity> dot_;
  std::optional<ondisk::InodeIdentity> dot_dot_;
  std::uint64_t leaves_ = 0;
  std::uint64_t sound_leaves_ = 0;
  BlockNo bad_leaf_{};
};

}  // namespace corral::scrub
