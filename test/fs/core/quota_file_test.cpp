// A quota file as no kernel writes it.
#include "base/ondisk/seal.h"
#include "fs/core/space/quota_table.h"
#include "journal/offline/volume_reader.h"
#include "test/support/catch.h"
#include "test/support/formatted_volume.h"
#include "test/support/mounted_volume.h"
#include "test/support/must.h"
#include "test/support/simulated_volume.h"

using namespace corral;
using namespace corral::test;

namespace {

/// One block full of records, and one full of pointers to it, stand for more records than there can be.
DiskImage with_endless_quota_file(DiskImage image) {
  SimulatedVolume bench(image);
  const VolumeReader volume = must(bench.run(VolumeReader::open(bench.device)));
  const ondisk::Geometry& geometry = volume.geometry();
  const BlockNo records(volume.volume_blocks() - 2);
  const BlockNo indirect(volume.volume_blocks() - 1);
  std::vector<std::byte> block(geometry.block_size(), std::byte{1});
  image.write(geometry.offset_bytes(records), block);
  ondisk::view<ondisk::MetaHeader>(block).set(ondisk::MetaType::indirect);
  std::ranges::fill(ondisk::pointers(std::span(block), sizeof(ondisk::MetaHeader)), ondisk::be64(records.value));
  ondisk::seal(block, indirect, {});
  image.write(geometry.offset_bytes(indirect), block);
  const BlockNo quota = must(bench.run(volume.system_file("quota"))).number();
  image.read(geometry.offset_bytes(quota), block);
  constexpr std::uint64_t kIndirects = 60;
  std::ranges::fill(ondisk::pointers(std::span(block), sizeof(ondisk::Dinode)).first(kIndirects),
                    ondisk::be64(indirect.value));
  auto& dinode = ondisk::view<ondisk::Dinode>(block);
  dinode.height = 2;
  dinode.size = kIndirects * geometry.indirect_pointers() * geometry.block_size();
  ondisk::seal(block, quota, {});
  image.write(geometry.offset_bytes(quota), block);
  return image;
}

}  // namespace

TEST_CASE("a quota file with more records than any volume could have is refused", "[fs][quota]") {
  SimulatedDisk disk(with_endless_quota_file(formatted_volume(4096, 24)));
  MountOptions options;
  options.quota = QuotaMode::account;
  MountedVolume mounted(disk, options);
  const auto records = mounted.run(mounted.filesystem->allocator().quota().records());
  REQUIRE_FALSE(records);
  CHECK(records.error().message().contains("the quota file, inode"));
  CHECK(records.error().message().contains("has more than 1000000 users and groups"));
}
