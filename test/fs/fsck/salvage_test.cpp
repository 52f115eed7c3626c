// Bad sectors and damaged journals: the check keeps all that can be kept, and names what is lost.
#include "journal/offline/journals.h"
#include "test/support/bad_sector.h"
#include "test/support/catch.h"
#include "test/support/file_census.h"
#include "test/support/fsck_gfs2.h"
#include "test/support/mounted_volume.h"

namespace corral::test::salvage {

constexpr std::uint64_t kBlock = 4096;

BlockNo add_file(MountedVolume& mounted, const std::string& name, std::size_t bytes, std::uint64_t offset = 0) {
  const BlockNo inode = mounted.create(name);
  const std::vector contents(bytes, std::byte{0x5A});
  must(mounted.run(mounted.operations().files.write(inode, offset, contents, {})));
  must(mounted.run(mounted.operations().files.fsync(inode, false)));
  return inode;
}

struct Sample {
  Sample() {
    MountedVolume mounted(disk);
    small = add_file(mounted, "small", 3000);
    tall = add_file(mounted, "tall", 5000, 3 << 20);
    for (int i = 0; i < 16; ++i)
      mounted.create(fmt::format("{:250}", i));
    mounted.unmount();
  }
  SimulatedDisk disk{formatted_volume(kBlock, 24)};
  BlockNo small;
  BlockNo tall;
};

bool has_type(const DiskImage& image, std::uint64_t block, ondisk::MetaType type) {
  std::vector<std::byte> bytes(kBlock);
  image.read(block * kBlock, bytes);
  return ondisk::has_meta_type(bytes, type);
}

/// A dry run must report the same bad sectors as the repair, and nothing may be left afterwards.
std::string repair(SimulatedVolume& bench) {
  const CheckedImage told = check_image(bench, false);
  const CheckedImage repaired = check_image(bench, true);
  INFO(words_of(repaired));
  REQUIRE(repaired.outcome);
  CHECK(repaired.report.remaining == 0);
  CHECK(told.outcome);
  CHECK(std::ranges::count(told.findings, fsck::Kind::bad_sector, &fsck::Finding::kind) ==
        std::ranges::count(repaired.findings, fsck::Kind::bad_sector, &fsck::Finding::kind));
  CHECK(words_of(check_image(bench, false)).empty());
  return words_of(repaired);
}

TEST_CASE("a bad sector in any kind of block harms only its own file, which is named", "[salvage]") {
  using enum ondisk::MetaType;
  const Sample sample;
  const DiskImage& image = sample.disk.contents();
  SimulatedVolume intact(image);
  const Census census = must(intact.run(take_census(intact.executor, intact.device)));
  std::set<std::uint64_t> blocks = census.at(sample.tall).blocks;
  for (const auto type :
       {superblock, resource_group, resource_group_bitmap, dinode, indirect, leaf, log_header, quota_change}) {
    int left = type == dinode ? 14 : 1;
    for (std::uint64_t block = 0; block < image.size_bytes() / kBlock && left > 0; ++block)
      if (has_type(image, block, type) && blocks.insert(block).second) --left;
  }
  blocks.insert(sample.small.value);
  for (const std::uint64_t block : blocks) {
    for (const std::uint64_t within : {0, 512}) {
      CAPTURE(block, within);
      SimulatedVolume bench(image);
      const BadSector bad(bench.disk, {&bench.device}, block * kBlock + within);
      const std::string words = repair(bench);
      INFO(words);
      CHECK(bad.healed());
      CHECK(must(bench.run(find_loss(bench.device, census, {block}))).empty());
      CHECK(words.contains("/small") == (block == sample.small.value));
      CHECK(words.contains("/tall") == census.at(sample.tall).blocks.contains(block));
    }
  }
}

TEST_CASE("a failing path or disk is not taken for bad sectors", "[salvage]") {
  const Sample sample;
  const std::uint64_t offset = sample.small.value * kBlock;
  SimulatedVolume bench(sample.disk.contents());
  SimulatedFault fault{.operations = SimulatedFault::reads, .begin_bytes = offset};
  SECTION("the rest of the device is gone") {
    bench.device.add_fault(fault);
    CHECK_FALSE(check_image(bench, true).outcome);
  }
  SECTION("the sector becomes readable again") {
    fault.end_bytes = offset + 1;
    std::optional<std::uint64_t> number = bench.device.add_fault(fault);
    CHECK_FALSE(check_image(bench, {.write = true}, [&](const fsck::Finding&) {
                  if (number) bench.device.remove_fault(*std::exchange(number, {}));
                  return fsck::Outcome::repaired;
                }).outcome);
  }
  CHECK(bench.device.counters().writes == 0);
}

TEST_CASE("a sector that a write does not heal remains an error", "[salvage]") {
  const Sample sample;
  const std::uint64_t offset = sample.small.value * kBlock;
  SimulatedVolume bench(sample.disk.contents());
  bench.device.add_fault({.operations = SimulatedFault::reads, .begin_bytes = offset, .end_bytes = offset + 1});
  CHECK(check_image(bench, true).report.remaining == 1);
  CHECK(bench.log.says("still unreadable"));
}

/// The device blocks of the active log, without its head.
std::vector<std::uint64_t> log_blocks(const DiskImage& image) {
  SimulatedVolume bench(image);
  const VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
  const JournalMap map = must(bench.run(find_journals(bench.executor, reader))).front().map;
  const JournalAccess journal{bench.executor, bench.device, reader.geometry(), map};
  const JournalHead head = must(bench.run(find_head(journal)));
  std::vector<std::uint64_t> blocks;
  for (std::uint32_t at = head.tail; at != head.block; at = journal.forward(at, 1))
    blocks.push_back(map.block_at(at).value);
  return blocks;
}

TEST_CASE("a damaged journal is replayed up to its damage", "[salvage]") {
  SimulatedDisk disk(formatted_volume(kBlock, 24));
  MountedVolume mounted(disk);
  std::vector<std::size_t> commit_ends;
  for (int i = 0; i < 4; ++i) {
    add_file(mounted, std::to_string(i), 3000);
    commit_ends.push_back(log_blocks(disk.contents()).size());
  }
  const std::vector<std::uint64_t> log = log_blocks(disk.contents());
  for (std::size_t at = 0; at < log.size(); ++at) {
    for (const bool unreadable : {false, true}) {
      CAPTURE(at, unreadable);
      DiskImage image = disk.contents();
      if (!unreadable) image.fill(log[at] * kBlock, kBlock, at % 2 == 0 ? std::byte{0} : std::byte{0xA5});
      SimulatedVolume bench(image);
      std::optional<BadSector> bad;
      if (unreadable) bad.emplace(bench.disk, std::vector{&bench.device}, log[at] * kBlock + 1024);
      INFO(repair(bench));
      if (at + 1 == log.size()) CHECK(fsck_gfs2(bench.disk.contents()).empty());
      MountedVolume after(bench.disk);
      for (std::size_t i = 0; i < commit_ends.size(); ++i) {
        const auto file = after.run(after.operations().names.lookup(after.filesystem->root(), std::to_string(i)));
        if (commit_ends[i] < at) REQUIRE(file);
        if (file) CHECK(after.read(file->attributes.inode, 0, kBlock) == std::vector(3000, std::byte{0x5A}));
      }
    }
  }
}

TEST_CASE("a block that was revoked after the damage is not replayed", "[salvage]") {
  SimulatedDisk disk(formatted_volume(kBlock, 24));
  MountedVolume mounted(disk);
  const BlockNo tall = add_file(mounted, "tall", 100, 3 << 20);
  const std::size_t damaged = log_blocks(disk.contents()).size() + 1;
  add_file(mounted, "other", 100);
  SimulatedVolume replayed(disk.contents());
  repair(replayed);
  const Census census = must(replayed.run(take_census(replayed.executor, replayed.device)));
  const std::uint64_t indirect = *std::ranges::find_if(census.at(tall).blocks, [&](std::uint64_t block) {
    return has_type(replayed.disk.contents(), block, ondisk::MetaType::indirect);
  });
  AttributeChange change;
  change.size_bytes = 0;
  must(mounted.run(mounted.operations().attributes.set(tall, change, {})));
  must(mounted.run(mounted.operations().files.fsync(tall, false)));
  DiskImage image = disk.contents();
  image.fill(log_blocks(image).at(damaged) * kBlock, kBlock, std::byte{0});
  image.fill(indirect * kBlock, kBlock, std::byte{0x77});  // as if it held another file's data by now
  SimulatedVolume bench(image);
  CHECK(repair(bench).contains("replay the first"));
  CHECK_FALSE(has_type(bench.disk.contents(), indirect, ondisk::MetaType::indirect));
}

}  // namespace corral::test::salvage
