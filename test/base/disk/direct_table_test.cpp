// A table that bypasses a logical volume stores every sector where the logical volume does.
#include "base/disk/dm/direct_table.h"

#include <sstream>

#include "test/support/catch.h"
#include "test/support/must.h"

using namespace corral;
using namespace corral::test;

namespace {
/// Every sector of a target as "device sector", by dealing its chunks out to the stripes.
void list_sectors(std::vector<std::string>& all, std::uint64_t sectors, const std::string& type,
                  const std::string& parameters) {
  std::istringstream words(parameters);
  std::uint64_t count = 1, chunk = sectors;
  if (type == "striped") words >> count >> chunk;
  REQUIRE(sectors % (count * chunk) == 0);
  std::vector<std::pair<std::string, std::uint64_t>> stripes(count);
  for (auto& [device, next] : stripes)
    REQUIRE(words >> device >> next);
  for (std::uint64_t row = 0; row < sectors / (count * chunk); ++row)
    for (auto& [device, next] : stripes)
      for (std::uint64_t i = 0; i < chunk; ++i)
        all.push_back(fmt::format("{} {}", device, next++));
}

MapTable mixed_volume() {
  return {{5, "linear", "8:1 100"}, {36, "striped", "3 4 8:1 200 8:16 300 8:32 7"}, {6, "linear", "8:16 50"}};
}
}  // namespace

TEST_CASE("every range of a linear and striped volume maps to the same sectors") {
  const MapTable volume = mixed_volume();
  std::vector<std::string> expected;
  for (const MapTarget& target : volume)
    list_sectors(expected, target.sectors, target.type, target.parameters);
  for (auto first = expected.begin(); first != expected.end(); ++first) {
    for (auto end = first + 1; end <= expected.end(); ++end) {
      std::vector<MapSegment> table;
      must(append_direct_segments(table, volume, static_cast<std::uint64_t>(first - expected.begin()),
                                  static_cast<std::uint64_t>(end - first)));
      std::vector<std::string> found;
      for (const MapSegment& segment : table) {
        REQUIRE(segment.first_sector == found.size());
        list_sectors(found, segment.sectors, segment.type, segment.parameters);
      }
      REQUIRE(found == std::vector(first, end));
      if (end == expected.end()) break;
    }
  }
}

TEST_CASE("whole rows of a striped volume take one segment") {
  std::vector<MapSegment> table;
  must(append_direct_segments(table, mixed_volume(), 0, 47));
  CHECK(table.size() == 3);
}

TEST_CASE("a range past the volume's end, or in another kind of target, is refused") {
  std::vector<MapSegment> table;
  CHECK(append_direct_segments(table, mixed_volume(), 40, 8).error().code() == EINVAL);
  CHECK(append_direct_segments(table, {{8, "mirror"}}, 0, 8).error().code() == EOPNOTSUPP);
}
