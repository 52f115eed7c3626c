#include "fs/fuse/state/busiest_table.h"

#include "fs/fuse/state/activity.h"
#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a busy file keeps its exact count while a million others pass through a small table") {
  BusiestTable<std::uint64_t, RequestLoad> table(4096);
  std::size_t most = 0;
  for (std::uint64_t file = 1; file <= 1'000'000; ++file) {
    ++table.enter(file).first.requests;
    if (file > 500'000 && file % 100 == 0) ++table.enter(0).first.requests;
    most = std::max(most, table.entries().size());
  }
  CHECK(most == 4096);
  REQUIRE(table.find(0) != nullptr);
  CHECK(table.find(0)->requests == 5000);
}

TEST_CASE("the vote finds the candidate with most of the weight, wherever it comes") {
  for (int place = 0; place < 10; ++place) {
    MajorityVote<int> vote;
    for (int other = 0; other < 10; ++other) {
      vote.add(100 + other % 3, 2);
      if (other == place) vote.add(7, 21);
    }
    CHECK(vote.leader == 7);
  }
}
