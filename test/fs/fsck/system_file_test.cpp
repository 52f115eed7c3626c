// System files that are lost and made anew, and new ones that were not finished.
#include <algorithm>

#include "fs/core/journal_addition.h"
#include "fs/fsck/check.h"
#include "journal/offline/journals.h"
#include "journal/offline/volume_reader.h"
#include "test/support/catch.h"
#include "test/support/file_census.h"
#include "test/support/formatted_volume.h"
#include "test/support/fsck_gfs2.h"
#include "test/support/mounted_volume.h"
#include "test/support/must.h"
#include "test/support/simulated_volume.h"

using namespace corral;
using namespace corral::test;

namespace {

constexpr std::uint32_t kBlockSize = 1024;

/// Zeros the dinode of a file below the master directory.
DiskImage without_inode(DiskImage image, std::string path) {
  SimulatedVolume bench(image);
  VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
  const OfflineInode inode = must(bench.run(reader.system_file(std::move(path))));
  image.write(reader.geometry().offset_bytes(inode.number()), std::vector<std::byte>(kBlockSize));
  return image;
}

std::size_t count_journals(SimulatedVolume& bench) {
  const VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
  return must(bench.run(find_journals(bench.executor, reader))).size();
}

}  // namespace

TEST_CASE("a directory of the volume's own that is made anew has all its links") {
  for (const std::string name : {"jindex", "per_node"}) {
    INFO(name);
    SimulatedVolume bench(without_inode(formatted_volume(kBlockSize, 24), name));
    const CheckedImage repaired = check_image(bench, true);
    INFO(words_of(repaired));
    REQUIRE(repaired.outcome);
    CHECK(repaired.report.remaining == 0);
    auto found = [&](fsck::Kind kind) { return std::ranges::count(repaired.findings, kind, &fsck::Finding::kind); };
    CHECK(found(fsck::Kind::system_file) > 0);
    CHECK(found(fsck::Kind::link_count) == 0);
    CHECK(words_of(check_image(bench, false)) == "");
  }
}

TEST_CASE("all journals are found again when their directory is lost") {
  mkfs::FormatOptions options;
  options.journals = 4;
  options.journal_mebibytes = 8;
  options.lock_table = "test:volume";
  options.block_size = kBlockSize;
  SimulatedVolume bench(without_inode(formatted_volume(options, 80), "jindex"));
  const CheckedImage repaired = check_image(bench, true);
  INFO(words_of(repaired));
  REQUIRE(repaired.outcome);
  CHECK(repaired.report.remaining == 0);
  CHECK(count_journals(bench) == 4);
  CHECK(words_of(check_image(bench, false)) == "");
  CHECK(fsck_gfs2(bench.disk.contents()) == "");
}

TEST_CASE("where the adding of journals was cut off, all are there after a repair or none") {
  SimulatedDisk disk(formatted_volume(4096, 80));
  const std::size_t before = [&disk] {
    SimulatedVolume bench(disk.contents());
    return count_journals(bench);
  }();
  MountedVolume mounted(disk);
  disk.forget_history();
  must(mounted.run(add_journals(*mounted.filesystem, 2, 0, {})));
  const std::uint64_t events = disk.event_count();
  std::set<std::size_t> seen;
  // The names are switched near the end, so every moment there is tried.
  const std::uint64_t last = events - std::min<std::uint64_t>(events, 40);
  const std::uint64_t stride = std::max<std::uint64_t>(events / 20, 1);
  for (std::uint64_t event = 0; event <= events; event += event < last ? std::min(stride, last - event) : 1) {
    INFO("cut at event " << event << " of " << events);
    SimulatedVolume bench(disk.after({.event = event, .seed = event}));
    const CheckedImage repaired = check_image(bench, true);
    INFO(words_of(repaired));
    REQUIRE(repaired.outcome);
    CHECK(repaired.report.remaining == 0);
    const std::size_t journals = count_journals(bench);
    CHECK((journals == before || journals == before + 2));
    seen.insert(journals);
    CHECK(words_of(check_image(bench, false)) == "");
  }
  CHECK(seen.size() == 2);
}

TEST_CASE("journals whose names are lost are replayed before anything else is repaired") {
  SimulatedDisk disk(formatted_volume(kBlockSize, 24));
  MountedVolume mounted(disk);
  const BlockNo file = mounted.create("synced");
  const std::vector<std::byte> contents(5000, std::byte{7});
  must(mounted.run(mounted.operations().files.write(file, 0, contents, {})));
  must(mounted.run(mounted.operations().files.fsync(file, false)));
  const DiskImage crashed = disk.after({.event = disk.event_count(), .seed = 1});
  for (const std::string name : {"jindex", "per_node"}) {
    INFO(name);
    SimulatedVolume bench(without_inode(crashed, name));
    const CheckedImage repaired = check_image(bench, true);
    INFO(words_of(repaired));
    REQUIRE(repaired.outcome);
    CHECK(repaired.report.remaining == 0);
    CHECK(words_of(check_image(bench, false)) == "");
    CHECK(fsck_gfs2(bench.disk.contents()) == "");
    MountedVolume again(bench.disk);
    CHECK(again.read(again.find("synced"), 0, 6000) == contents);
    again.unmount();
    CHECK(words_of(check_image(bench, false)) == "");
  }
}
