// fsck on a disk that still has the resource groups and files of an earlier volume.
#include <ranges>

#include "test/fs/scrub/repair_judge.h"
#include "test/support/file_census.h"
#include "test/support/format_image.h"
#include "test/support/mounted_volume.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::test;

namespace {

constexpr std::uint32_t kDiskBlock = 1024;
constexpr std::uint64_t kDiskMebibytes = 144;

/// Formats the disk without erasing it, and writes files of 2 MiB.
DiskImage with_new_volume(DiskImage image, mkfs::FormatOptions options, std::uint64_t files) {
  options.block_size = kDiskBlock;
  options.lock_protocol = mkfs::kLockNolock;
  SimulatedVolume bench(std::move(image));
  bench.disk.keep_no_history();
  must(bench.run(format_device(bench.executor, bench.device, options)));
  MountedVolume mounted(bench.disk);
  for (std::uint64_t i = 0; i < files; ++i) {
    const std::vector contents(2 << 20, static_cast<std::byte>(i + 1));
    must(mounted.run(mounted.operations().files.write(mounted.create(std::to_string(i)), 0, contents, {})));
  }
  mounted.unmount();
  return bench.disk.contents();
}

mkfs::FormatOptions layout(std::uint64_t journal_mebibytes, std::uint64_t group_mebibytes) {
  mkfs::FormatOptions options;
  options.journal_mebibytes = journal_mebibytes;
  options.resource_group_mebibytes = group_mebibytes;
  return options;
}

struct IndexOnDisk {
  explicit IndexOnDisk(const DiskImage& image) {
    SimulatedVolume bench(image);
    const VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
    const OfflineInode file = must(bench.run(reader.system_file("rindex")));
    inode = file.number();
    const auto bytes = must(bench.run(reader.read_contents(file, 1 << 20)));
    for (std::size_t at = 0; at < bytes.size(); at += sizeof(ondisk::ResourceGroupIndexEntry))
      entries.push_back(ondisk::view<ondisk::ResourceGroupIndexEntry>(bytes, at));
  }
  BlockNo inode;
  std::vector<ondisk::ResourceGroupIndexEntry> entries;
};

void erase_blocks(DiskImage& image, std::uint64_t first, std::uint64_t count = 1) {
  image.fill(first * kDiskBlock, count * kDiskBlock, std::byte{0});
}

}  // namespace

TEST_CASE("a lost rindex and header on a reformatted disk cost no file", "[repair]") {
  const std::uint64_t first = number_from_environment("CORRAL_SEED", 1);
  for (std::uint64_t seed = first; seed < first + sweep_seeds(5); ++seed) {
    Random random(seed);
    DiskImage disk(kDiskMebibytes << 20);
    disk = with_new_volume(disk, layout(random.between(8, 20), random.between(32, 48)), random.below(50));
    const RepairJudge judge(with_new_volume(disk, layout(8, random.between(32, 64)), random.between(5, 50)), {""});
    const IndexOnDisk index(judge.healthy());
    const RepairJudge::Readings before = judge.read(judge.healthy());
    for (std::size_t lost = 0; lost < index.entries.size(); ++lost) {
      DiskImage image = judge.healthy();
      erase_blocks(image, index.inode.value);
      const bool with_bitmaps = random.chance(1, 2);
      for (const auto& group : std::span(index.entries).subspan(lost) | std::views::take(random.between(1, 2)))
        erase_blocks(image, group.addr, with_bitmaps ? group.length.value() : 1);
      const Repaired repaired = repair_with(Repairer::fsck, image);
      INFO("CORRAL_SEED=" << seed << " CORRAL_SEEDS=1, group " << lost << ": " << repaired.report.substr(0, 1000));
      CHECK_FALSE(repaired.refused);
      CHECK_THAT(judge.violation(before, repaired, {}), Catch::Equals(""));
    }
  }
}

TEST_CASE("a healthy volume does not adopt the earlier volume's groups after its end", "[repair]") {
  const DiskImage earlier = with_new_volume(DiskImage(kDiskMebibytes << 20), layout(8, 32), 40);
  mkfs::FormatOptions options = layout(8, 32);
  options.block_count = IndexOnDisk(earlier).entries.at(2).addr;
  const DiskImage image = with_new_volume(earlier, options, 1);
  const Repaired checked = repair_with(Repairer::fsck, image);
  CHECK_THAT(checked.report, Catch::Equals(""));
  CHECK((checked.image == image));
}

TEST_CASE("files prove a group that a shortened rindex and a lost header hide", "[repair]") {
  const RepairJudge judge(with_new_volume(DiskImage(kDiskMebibytes << 20), layout(8, 32), 60), {""});
  const IndexOnDisk index(judge.healthy());
  DiskImage image = judge.healthy();
  const ondisk::be64 size((index.entries.size() - 1) * sizeof(ondisk::ResourceGroupIndexEntry));
  image.write(index.inode.value * kDiskBlock + offsetof(ondisk::Dinode, size), std::as_bytes(std::span(&size, 1)));
  erase_blocks(image, index.entries.back().addr);
  CHECK_THAT(judge.violation(judge.read(judge.healthy()), repair_with(Repairer::fsck, image), {}), Catch::Equals(""));
}

TEST_CASE("a layout that a file contradicts is refused", "[repair]") {
  const RepairJudge judge(with_new_volume(DiskImage(kDiskMebibytes << 20), layout(8, 32), 1), {""});
  const IndexOnDisk index(judge.healthy());
  DiskImage image = judge.healthy();
  // Nothing shows whether the header or the file's data was in that block.
  const ondisk::be64 header = index.entries.back().addr;
  const BlockNo indirect = *std::next(judge.file("/0").metadata.begin());
  image.write(indirect.value * kDiskBlock + sizeof(ondisk::MetaHeader), std::as_bytes(std::span(&header, 1)));
  erase_blocks(image, index.inode.value);
  erase_blocks(image, header);
  const Repaired repaired = repair_with(Repairer::fsck, image);
  CHECK(repaired.report.contains("cannot be proven"));
  CHECK((repaired.image == image));
}
