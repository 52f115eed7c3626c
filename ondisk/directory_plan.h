/// The layout of a directory whose names are all known: within its dinode if they fit, else hashed.
///
/// A hashed directory has leaves, and a table that finds a name's leaf by the first bits of its hash. The table lies in
/// the dinode, or in data blocks where it is too large for that. The plan says how many blocks are needed and makes
/// their bytes. The caller chooses their addresses, and makes the tree of pointers above the table's blocks.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/strong.h"
#include "ondisk/geometry.h"
#include "ondisk/layout.h"

namespace corral::ondisk {

struct NameEntry {
  std::string name;
  InodeIdentity inode;
  std::uint8_t type = 0;  ///< DT_*
};

class DirectoryPlan {
 public:
  /// "." and ".." are among the entries. The same entries in the same order lead to the same bytes.
  DirectoryPlan(const Geometry& geometry, std::vector<NameEntry> entries);

  /// 0 where the names lie in the dinode.
  std::size_t leaves() const { return leaves_.size(); }
  /// Data blocks of the table; 0 where it lies in the dinode, or there is none.
  std::uint64_t table_blocks() const;

  // `leaf_addresses` has an address for each leaf.

  /// Sets size, depth, entries, payload format and the hashed flag, and the height to 0. Behind the header come the
  /// names, or the table, or zeros where the table has blocks of its own.
  void fill_dinode(std::span<std::byte> block, std::span<const BlockNo> leaf_addresses) const;
  std::vector<std::byte> make_leaf(std::size_t index, std::span<const BlockNo> leaf_addresses, BlockNo directory,
                                   WallTime changed) const;
  std::vector<std::vector<std::byte>> make_table_blocks(std::span<const BlockNo> leaf_addresses) const;

 private:
  /// A leaf holds entries whose hashes begin with the same `depth` bits.
  struct PlannedLeaf {
    std::uint32_t depth;
    bool chained;       ///< the leaf before it points to it, and the table does not
    std::size_t first;  ///< in entries_
    std::size_t count;
  };

  void split(std::span<NameEntry> entries, std::uint32_t depth);
  void add_chain(std::span<const NameEntry> entries, std::uint32_t depth);
  std::uint64_t table_bytes() const { return sizeof(be64) << depth_; }
  std::vector<std::byte> make_table(std::span<const BlockNo> leaf_addresses) const;

  Geometry geometry_;
  std::vector<NameEntry> entries_;   ///< leaf by leaf
  std::vector<PlannedLeaf> leaves_;  ///< in order of hash
  std::uint32_t depth_ = 0;          ///< of the table
};

}  // namespace corral::ondisk
