/// Lays out a directory whose entries are all known: stuffed if they fit, and otherwise hashed (exhash).
///
/// A hashed directory has leaves, and a table that maps the top bits of a name's hash to its leaf. The table is
/// stuffed, or stored in data blocks if it is too large. The plan counts the blocks and produces their contents. The
/// caller allocates them, and builds the indirect blocks above the table.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/ondisk/geometry.h"
#include "base/ondisk/layout.h"
#include "base/strong.h"

namespace corral::ondisk {

struct NameEntry {
  std::string name;
  InodeIdentity inode;
  std::uint8_t type = 0;  ///< DT_*
};

class DirectoryPlan {
 public:
  /// The entries must include "." and "..". The same entries in the same order give the same bytes.
  DirectoryPlan(const Geometry& geometry, std::vector<NameEntry> entries);

  /// The number of leaves, which is 0 for a stuffed directory.
  std::size_t leaves() const { return leaves_.size(); }
  /// The number of hash table blocks, which is 0 if the table is stuffed or absent.
  std::uint64_t table_blocks() const;

  // `leaf_addresses` has an address for each leaf.

  /// Sets the size, depth, entry count, payload format and exhash flag, and the height to 0. The body gets the entries,
  /// or the stuffed table, or zeros if the table has its own blocks.
  void fill_dinode(std::span<std::byte> block, std::span<const BlockNo> leaf_addresses) const;
  std::vector<std::byte> make_leaf(std::size_t index, std::span<const BlockNo> leaf_addresses, BlockNo directory,
                                   WallTime changed) const;
  std::vector<std::vector<std::byte>> make_table_blocks(std::span<const BlockNo> leaf_addresses) const;

 private:
  /// A leaf holds entries whose hashes begin with the same `depth` bits.
  struct PlannedLeaf {
    std::uint32_t depth;
    bool chained;       ///< linked from the previous leaf, not from the table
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
