/// Whether the names of all directories fit all inodes, told without a record for each inode.
///
/// Two sums over names and inodes are even if every name leads to an inode that is there, with the number, the type and
/// the kind that it says, if every inode has as many names as it counts, and if every directory has one, in the
/// directory to which its ".." leads. Of volumes that have something wrong, one in 2^64 would be even by accident.
/// Uneven sums do not tell what is wrong: check_directories() does.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "base/ondisk/layout.h"
#include "base/strong.h"

namespace corral::fsck {

class NameBalance {
 public:
  /// Once for each inode.
  void add_inode(BlockNo inode, const ondisk::Dinode& dinode);
  /// Once for each directory that has a name; `dot_dot`: where its ".." leads.
  void add_directory(BlockNo directory, BlockNo dot_dot);
  /// "." and ".." count, too. `system`: the directory holds system files.
  void add_name(BlockNo directory, bool system, const ondisk::Dirent& dirent);
  /// Something was seen that no sum shows.
  void upset() { upset_ = true; }
  bool even() const { return !upset_ && names_ == 0 && parents_ == 0; }

 private:
  std::uint64_t names_ = 0;
  std::uint64_t parents_ = 0;
  bool upset_ = false;
};

/// The names of one directory on their way into the balance: what is wrong with one by itself, or beside the others of
/// its directory, upsets it.
class DirectoryNames {
 public:
  DirectoryNames(NameBalance& balance, BlockNo directory, bool system)
      : balance_(balance), directory_(directory), system_(system) {}

  /// Each name of a block, then the block.
  void see_name(const ondisk::Dirent& dirent);
  /// `starts_names`: no name in it can also stand in a block seen before.
  void see_block(std::span<const std::byte> block, bool starts_names);
  /// At the end: how many names the directory says that it has.
  void compare_count(std::uint32_t entries);

 private:
  NameBalance& balance_;
  BlockNo directory_;
  bool system_;
  std::uint32_t entries_ = 0;
  std::uint32_t entries_of_block_ = 0;
  std::vector<std::size_t>
      hashes_;  ///< of names that could be the same; not those of the disk, of which many are alike
};

}  // namespace corral::fsck
