#include "base/ondisk/directory_plan.h"

#include <set>

#include <dirent.h>
#include <fmt/format.h>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "test/support/catch.h"

using namespace corral;
using namespace corral::ondisk;

TEST_CASE("names that the largest table cannot tell apart lie in a chain of leaves") {
  const Geometry geometry(512);
  std::vector<NameEntry> entries;  // all hash to the table's first slot, and each fills a leaf
  for (std::uint64_t i = 1; entries.size() < 3; ++i) {
    const std::string name = fmt::format("{:x<200}", i);
    if (name_hash(name) >> (32 - kDirMaxDepth) == 0) entries.push_back({name, {.formal_ino = i, .addr = i}, DT_REG});
  }
  const DirectoryPlan plan(geometry, entries);
  REQUIRE(plan.leaves() == entries.size() + kDirMaxDepth);  // each split left an empty leaf
  constexpr std::uint64_t kFirstLeaf = 1000;
  std::vector<BlockNo> leaves(plan.leaves());
  for (std::size_t i = 0; i < leaves.size(); ++i)
    leaves[i] = BlockNo(kFirstLeaf + i);

  const auto table = plan.make_table_blocks(leaves);
  REQUIRE(table.size() == plan.table_blocks());
  const auto slots = pointers(std::span<const std::byte>(table[0]), sizeof(MetaHeader));
  CHECK(slots[1] == kFirstLeaf + entries.size());
  std::set<std::string> found;
  for (std::uint64_t address = slots[0]; address != 0;) {
    const auto block = plan.make_leaf(address - kFirstLeaf, leaves, BlockNo(9), {});
    const auto dirent = DirentWalker(block, BlockNo(address)).next();
    REQUIRE(dirent);
    found.emplace(name_of(**dirent));
    address = view<Leaf>(block).next;
  }
  CHECK(found == std::set{entries[0].name, entries[1].name, entries[2].name});
}
