// The checker on volumes that the kernel made, sound and damaged.
#include <array>
#include <map>
#include <string>
#include <vector>

#include <dirent.h>

#include "fs/fsck/check.h"
#include "journal/offline/volume_reader.h"
#include "test/support/catch.h"
#include "test/support/file_census.h"
#include "test/support/fsck_gfs2.h"
#include "test/support/golden_cases.h"
#include "test/support/golden_disk.h"
#include "test/support/must.h"

using namespace corral;
using namespace corral::test;

namespace {

/// Blocks that a damage changes; none where its patches change nothing.
std::set<std::uint64_t> blocks_hit(const nlohmann::json& damage, std::uint32_t block_size) {
  std::set<std::uint64_t> blocks;
  for (const nlohmann::json& patch : damage.at("patches")) {
    for (const nlohmann::json& zero : patch.value("zero_blocks", nlohmann::json::array()))
      blocks.insert(zero.at(0).get<std::uint64_t>());
    if (patch.contains("offset") && patch.at("old") != patch.at("new"))
      blocks.insert(patch.at("offset").get<std::uint64_t>() / block_size);
  }
  return blocks;
}

void check_repair(const std::string& base, const nlohmann::json& damage, const Census* census) {
  const DiskImage image = damaged(*golden_disk(base), damage);
  INFO(damage.at("name").get<std::string>());
  const std::set<std::uint64_t> hit = blocks_hit(damage, 4096);
  SimulatedVolume looking(image);
  const CheckedImage told = check_image(looking, false);
  REQUIRE(told.outcome);
  CHECK((looking.disk.contents() == image));
  if (census != nullptr) CHECK(told.findings.empty() == hit.empty());
  // Whatever is wrong with a superblock, the volume around it is sound.
  if (damage.at("name").get<std::string>().starts_with("sb-")) CHECK(told.findings.size() == 1);

  SimulatedVolume repairing(image);
  const CheckedImage repaired = check_image(repairing, true);
  REQUIRE(repaired.outcome);
  CHECK(repaired.report.remaining == 0);
  CHECK(repaired.findings.size() == told.findings.size());
  const CheckedImage again = check_image(repairing, false);
  CHECK(words_of(again) == "");
  CHECK(fsck_gfs2(repairing.disk.contents()) == "");
  if (census != nullptr) CHECK(must(repairing.run(find_loss(repairing.device, *census, hit))) == "");
}

/// Every path with its inode; lost+found aside.
Task<Result<std::map<std::string, BlockNo>>> list_names(Device& device) {
  CO_TRY(VolumeReader reader, co_await VolumeReader::open(device));
  std::map<std::string, BlockNo> names;
  std::vector<std::pair<std::string, BlockNo>> directories{{"", BlockNo(reader.superblock().root_dir.addr)}};
  while (!directories.empty()) {
    const auto [path, number] = std::move(directories.back());
    directories.pop_back();
    CO_TRY(const OfflineInode directory, co_await reader.read_inode(number));
    CO_TRY(const std::vector<OfflineDirent> entries, co_await reader.list(directory));
    for (const OfflineDirent& entry : entries) {
      if (entry.name == "." || entry.name == ".." || (path.empty() && entry.name == "lost+found")) continue;
      names.emplace(path + "/" + entry.name, entry.inode);
      if (entry.type == DT_DIR) directories.emplace_back(path + "/" + entry.name, entry.inode);
    }
  }
  co_return names;
}

/// What a repair of the image leaves of its names.
std::map<std::string, BlockNo> names_after_repair(const DiskImage& image) {
  SimulatedVolume bench(image);
  const CheckedImage repaired = check_image(bench, true);
  INFO(words_of(repaired));
  CHECK_FALSE(repaired.findings.empty());
  CHECK(words_of(check_image(bench, false)) == "");
  CHECK(fsck_gfs2(bench.disk.contents()) == "");
  return must(bench.run(list_names(bench.device)));
}

}  // namespace

TEST_CASE("what can be read of a damaged entry keeps its name", "[golden]") {
  auto base = golden_disk("corrupt/base.img");
  if (!base) return;
  SimulatedVolume sound(*base);
  const auto names = must(sound.run(list_names(sound.device)));
  for (const nlohmann::json& damage : golden_cases("corrupt/cases.jsonl")) {
    const auto name = damage.at("name").get<std::string>();
    if (name != "orphan-inode" && name != "lost-directory") continue;
    INFO(name);
    CHECK((names_after_repair(damaged(*base, damage)) == names));
  }
  // Of the entry for /file5.
  constexpr std::uint64_t kEntryBytes = 19059256;
  for (const auto& [field, value] : {std::pair{20, 0x0033}, {20, 0x0010}, {20, 0xFFF8}, {22, 0x0004}, {22, 0x0100}}) {
    INFO(field << " " << value);
    DiskImage image = *base;
    image.write(kEntryBytes + field, std::array{std::byte(value >> 8), std::byte(value & 0xFF)});
    CHECK((names_after_repair(image) == names));
  }
}

TEST_CASE("a directory with two names keeps the one where its \"..\" leads", "[golden]") {
  auto base = golden_disk("corrupt/base.img");
  if (!base) return;
  SimulatedVolume sound(*base);
  auto names = must(sound.run(list_names(sound.device)));
  constexpr std::uint64_t kEntryBytes = 19059256;  // /file5, in a directory that is looked at first
  const BlockNo sub = names.at("/dir/sub");
  DiskImage image = *base;
  ondisk::Dinode dinode;
  image.read(sub.value * 4096, std::as_writable_bytes(std::span(&dinode, 1)));
  image.write(kEntryBytes, std::as_bytes(std::span(&dinode.num, 1)));
  image.write(kEntryBytes + 24, std::array{std::byte{0}, std::byte{DT_DIR}});
  names.erase("/file5");
  CHECK((names_after_repair(image) == names));
}

TEST_CASE("sound golden volumes have nothing wrong", "[golden]") {
  for (const std::string name :
       {"basic-1k/volume.img", "basic-4k/volume.img", "quota/volume.img", "corrupt/base.img"}) {
    auto image = golden_disk(name);
    if (!image) return;
    INFO(name);
    SimulatedVolume bench(*image);
    const CheckedImage checked = check_image(bench, true);
    CHECK(words_of(checked) == "");
    CHECK(checked.report.inodes > 10);
    CHECK((bench.disk.contents() == *image));
  }
}

TEST_CASE("volumes with dirty journals are sound once these are replayed", "[golden]") {
  for (const std::string name :
       {"dirty-journal-create", "dirty-journal-revoke", "dirty-journal-jdata", "dirty-journal-wrap",
        "dirty-journal-killed", "dirty-journal-cluster", "quota-pending"}) {
    auto image = golden_disk(name + "/dirty.img");
    if (!image) return;
    INFO(name);
    SimulatedVolume bench(*image);
    const CheckedImage first = check_image(bench, true);
    REQUIRE(first.outcome);
    for (const fsck::Finding& finding : first.findings) {
      // Files that were deleted while open are freed, too.
      const bool expected = finding.kind == fsck::Kind::journal || name == "dirty-journal-wrap";
      CHECK(expected);
    }
    CHECK(words_of(check_image(bench, false)) == "");
    CHECK(fsck_gfs2(bench.disk.contents()) == "");
  }
}

TEST_CASE("every damage to a golden volume is found and repaired, and hurts no other file", "[golden]") {
  auto base = golden_disk("corrupt/base.img");
  if (!base) return;
  SimulatedVolume sound(*base);
  const Census census = must(sound.run(take_census(sound.executor, sound.device)));
  CHECK(census.size() > 300);
  for (const nlohmann::json& damage : golden_cases("corrupt/cases.jsonl"))
    check_repair("corrupt/base.img", damage, &census);
}

TEST_CASE("every damage to a golden journal is repaired", "[golden]") {
  for (const nlohmann::json& damage : golden_cases("corrupt/journal-cases.jsonl"))
    check_repair("dirty-journal-create/dirty.img", damage, nullptr);
}
