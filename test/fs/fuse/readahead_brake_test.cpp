#include "fs/fuse/cache/readahead_brake.h"

#include "test/support/catch.h"

using namespace corral;
using namespace std::chrono_literals;

namespace {

constexpr std::uint64_t kPage = 4096;
constexpr Time kStart(1h);

ByteRange pages(std::uint64_t first, std::uint64_t count) {
  return {first * kPage, (first + count) * kPage};
}

ReadaheadBrake after_two_losses() {
  ReadaheadBrake brake;
  brake.note_lost_pages(kStart - 1s);
  brake.note_lost_pages(kStart);
  return brake;
}

}  // namespace

TEST_CASE("readahead is refused only while a file keeps losing its pages") {
  ReadaheadBrake once;
  once.note_lost_pages(kStart);
  CHECK_FALSE(once.refuses(pages(0, 256), kPage, kStart));
  CHECK(after_two_losses().refuses(pages(0, 256), kPage, kStart));
  CHECK_FALSE(after_two_losses().refuses(pages(0, 256), kPage, kStart + 1min));
}

TEST_CASE("the kernel's second attempt at a page is served") {
  ReadaheadBrake brake = after_two_losses();
  REQUIRE(brake.refuses(pages(0, 256), kPage, kStart));
  CHECK_FALSE(brake.refuses(pages(128, 1), kPage, kStart));
  CHECK(brake.refuses(pages(0, 256), kPage, kStart));
}

TEST_CASE("a sequential reader gets its readahead back") {
  ReadaheadBrake brake = after_two_losses();
  for (std::uint64_t page = 1; page < 16; ++page)
    REQUIRE_FALSE(brake.refuses(pages(page, 1), kPage, kStart));
  CHECK_FALSE(brake.refuses(pages(16, 256), kPage, kStart));
}
