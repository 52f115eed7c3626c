#include "fs/fuse/kernel/request_gaps.h"

#include <initializer_list>
#include <utility>

#include "test/support/catch.h"

namespace corral {

namespace {
std::uint64_t gaps_in(std::initializer_list<std::pair<fuse_opcode, std::uint64_t>> requests) {
  RequestGaps gaps;
  for (const auto& [opcode, unique] : requests) {
    fuse_in_header header{};
    header.opcode = opcode;
    header.unique = unique;
    gaps.note(header);
  }
  return gaps.count();
}
}  // namespace

TEST_CASE("requests that overtake others leave no gap") {
  CHECK(gaps_in({{FUSE_INIT, 2}, {FUSE_FORGET, 6}, {FUSE_BATCH_FORGET, 8}, {FUSE_READ, 4}, {FUSE_READ, 10}}) == 0);
  CHECK(gaps_in({{FUSE_INIT, 2}, {FUSE_READ, 4}, {FUSE_INTERRUPT, 5}, {FUSE_READ, 6}}) == 0);
}

TEST_CASE("a missing request is one gap") {
  CHECK(gaps_in({{FUSE_INIT, 2}, {FUSE_FLUSH, 6}, {FUSE_READ, 8}}) == 1);
  CHECK(gaps_in({{FUSE_INIT, 2}, {FUSE_FORGET, 6}, {FUSE_FLUSH, 8}, {FUSE_READ, 10}}) == 1);
  CHECK(gaps_in({{FUSE_READ, 40 | protocol::kResent}, {FUSE_FLUSH, 100}, {FUSE_FLUSH, 104}}) == 2);
}

}  // namespace corral
