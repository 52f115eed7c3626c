#include "fs/fsck/working_copy.h"

#include <algorithm>
#include <array>

#include "test/support/catch.h"
#include "test/support/must.h"
#include "test/support/simulated_volume.h"

using namespace corral;
using namespace corral::test;

namespace {

constexpr std::size_t kBlockBytes = 4096;
constexpr std::uint64_t kBlocks = 256;
using Contents = std::array<std::byte, kBlockBytes>;

Contents filled(std::uint64_t value) {
  Contents block;
  block.fill(static_cast<std::byte>(value));
  return block;
}

/// Each block is full of its number.
DiskImage numbered_blocks() {
  DiskImage image(kBlocks * kBlockBytes);
  for (std::uint64_t number = 0; number < kBlocks; ++number)
    image.write(number * kBlockBytes, filled(number));
  return image;
}

}  // namespace

TEST_CASE("a block that was expected is fetched as it is by then") {
  SimulatedVolume bench(numbered_blocks());
  fsck::WorkingCopy disk(bench.executor, bench.device);
  auto expect = [&](std::uint64_t block) { disk.expect(block * kBlockBytes, kBlockBytes); };
  auto put = [&](std::uint64_t block, std::uint64_t value) { disk.put(block * kBlockBytes, filled(value)); };
  auto fetched = [&](std::uint64_t block) {
    Contents bytes{};
    must(bench.run(disk.fetch(block * kBlockBytes, bytes)));
    return bytes;
  };

  SECTION("whatever was put there, and when") {
    put(50, 1);
    for (const std::uint64_t block : {50, 100, 150, 200})
      expect(block);
    put(100, 2);
    CHECK(fetched(200) == filled(200));
    put(150, 3);
    CHECK(fetched(150) == filled(3));
    CHECK(fetched(100) == filled(2));
    CHECK(fetched(50) == filled(1));
  }
  SECTION("also when more are expected than are kept") {
    for (std::uint64_t block = 0; block < kBlocks; block += 5)
      expect(block);
    for (std::uint64_t block = 0; block < kBlocks; block += 5)
      CHECK(fetched(block) == filled(block));
  }
  SECTION("also when it was written to the device in between") {
    expect(100);
    CHECK(fetched(200) == filled(200));  // by now the other has arrived
    put(100, 4);
    must(bench.run(disk.commit([](std::uint64_t) { return false; })));
    CHECK(fetched(100) == filled(4));
  }
  SECTION("and what lies past the end is not asked for") {
    expect(kBlocks);
    CHECK(fetched(kBlocks - 1) == filled(kBlocks - 1));
  }
  const auto closed = [&]() -> Task<Result<>> {
    co_await disk.close();
    co_return Result<>{};
  };
  must(bench.run(closed()));
}
