// A flipped bit or a misdirected write in sealed metadata is an error, never a wrong result, and the changes of an
// older program are no damage. CORRAL_SEED chooses the first damage.
#include "base/ondisk/crc.h"
#include "test/fs/scrub/damaged_cluster.h"
#include "test/fs/scrub/repair_judge.h"
#include "test/support/environment.h"
#include "test/support/file_census.h"
#include "test/support/fsck_corral.h"
#include "test/support/mounted_volume.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::test;
using ondisk::MetaType;

namespace {

constexpr std::size_t kSealedBlock = 1024;
using SealedBytes = std::vector<std::byte>;

SealedBytes bytes_at(const DiskImage& image, BlockNo block) {
  SealedBytes bytes(kSealedBlock);
  image.read(block.value * kSealedBlock, bytes);
  return bytes;
}

void flip_in(DiskImage& image, BlockNo block, std::size_t bit) {
  SealedBytes bytes = bytes_at(image, block);
  ondisk::flip_bit(bytes, bit);
  image.write(block.value * kSealedBlock, bytes);
}

/// The bit of a big-endian field that has this value.
constexpr std::size_t bit_of(std::size_t offset, std::size_t size, std::size_t power) {
  return 8 * (offset + size - 1 - power / 8) + power % 8;
}
constexpr std::size_t kOwnerBit = bit_of(offsetof(ondisk::Dinode, uid), 4, 0);

BlockNo pointer_in(const DiskImage& image, BlockNo dinode) {
  return BlockNo(ondisk::pointers(bytes_at(image, dinode), sizeof(ondisk::Dinode)).front());
}

void fill_volume(MountedVolume& mounted) {
  Operations& operations = mounted.operations();
  Random random(1);
  const auto put = [&](BlockNo inode, std::uint64_t offset, std::size_t size) {
    std::string text;
    while (text.size() < size)
      text += std::to_string(random.next());
    must(mounted.run(write(operations, inode, offset, text)));
  };
  const BlockNo wide = must(mounted.run(create(operations, mounted.filesystem->root(), "wide", directory())));
  for (int i = 0; i < 120; ++i)
    put(must(mounted.run(create(operations, wide, fmt::format("{:n<250}", i), regular()))), 0, 20);
  for (const char* name : {"one", "other"})
    put(mounted.create(name), 0, 150'000);
  put(mounted.create("short"), 0, 3000);
  put(mounted.create("tall"), 20'000'000, 2000);
  const BlockNo attributes = mounted.create("attributes");
  for (int i = 0; i < 4; ++i)
    must(mounted.run(operations.attributes.set_xattr(attributes, fmt::format("user.{}", i),
                                                     SealedBytes(i == 0 ? 3000 : 600, std::byte(i + 1)), {}, {})));
}

const RepairJudge& sealed_volume() {
  static const RepairJudge judge = [] {
    SimulatedDisk disk(formatted_volume(kSealedBlock, 20));
    MountedVolume mounted(disk);
    fill_volume(mounted);
    mounted.unmount();
    return RepairJudge(disk.contents(), {""});
  }();
  return judge;
}

/// The blocks with an intact seal, by type.
std::map<MetaType, std::vector<BlockNo>> sealed_blocks(const DiskImage& image) {
  std::map<MetaType, std::vector<BlockNo>> found;
  for (BlockNo block; block.value < image.size_bytes() / kSealedBlock; ++block)
    if (const SealedBytes bytes = bytes_at(image, block); ondisk::seal_of(bytes, block) == ondisk::Seal::intact)
      found[ondisk::view<ondisk::MetaHeader>(bytes).meta_type()].push_back(block);
  return found;
}

/// All that applications can read, by path and subject. Whatever fails with EIO is left out.
using TreeView = std::map<std::pair<std::string, std::string>, std::string>;

Task<int> view_file(Filesystem& filesystem, const RepairJudge::File& file, TreeView& seen) {
  const auto note = [&](const std::string& subject, const auto& result, const auto& describe) {
    if (result) seen[{file.path, subject}] = describe(*result);
    if (!result && result.error().code() != EIO) seen[{file.path, subject}] = result.error().describe();
  };
  const auto as_text = [](const auto& bytes) { return fmt::format("{:08x}", ondisk::crc32(bytes)); };
  Operations& operations = filesystem.operations();
  const Result<BlockNo> inode = co_await resolve(filesystem, file.path);
  note("inode", inode, [](BlockNo number) { return std::to_string(number.value); });
  if (!inode) co_return 0;
  const Result<Attributes> attributes = co_await operations.attributes.get(*inode);
  note("stat", attributes, [](const Attributes& all) {
    return fmt::format("{:o} {} {} {} {} {}.{}", all.mode, all.uid, all.gid, all.nlink, all.size_bytes,
                       all.mtime.seconds, all.mtime.nanoseconds);
  });
  const auto names = co_await operations.attributes.list_xattr(*inode);
  note("xattrs", names, [](const auto& all) { return fmt::format("{}", fmt::join(all, " ")); });
  for (const std::string& name : names.value_or(std::vector<std::string>())) {
    const auto value = co_await operations.attributes.get_xattr(*inode, name);
    note(name, value, as_text);
  }
  if (attributes && S_ISDIR(attributes->mode)) {
    std::string listing;
    const auto add = [&](std::string_view name, const DirectoryEntry& entry, DirectoryCookie) {
      listing += fmt::format("{} {} {}\n", name, entry.address.value, entry.type);
      return true;
    };
    const auto listed = co_await operations.names.list(*inode, 0, add);
    if (listed) seen[{file.path, "listing"}] = listing;
  }
  AlignedBuffer buffer(160'000);
  if (file.places.empty()) co_return 0;
  const std::uint64_t last = *file.places.rbegin() * kSealedBlock;
  for (const std::uint64_t offset : {std::uint64_t{0}, last - std::min<std::uint64_t>(last, 140'000)}) {
    const auto got = co_await operations.files.read(*inode, offset, buffer.span());
    note(fmt::format("data at {}", offset), got, [&](std::size_t size) { return as_text(buffer.span().first(size)); });
  }
  co_return 0;
}

TreeView view_tree(const DiskImage& image) {
  SimulatedVolume bench(image);
  TreeView seen;
  const auto mounted = bench.run(Filesystem::mount({bench.executor, bench.device, bench.log, 1}, {}));
  if (!mounted) return seen;
  for (const RepairJudge::File& file : sealed_volume().files())
    bench.run(view_file(**mounted, file, seen));
  if (const auto figures = bench.run((*mounted)->allocator().totals().figures()))
    seen[{"", "df"}] = fmt::format("{} {}", figures->free_blocks, figures->dinodes);
  return seen;
}

/// The first result that differs from the healthy volume's.
std::string wrong_result(const DiskImage& image) {
  static const TreeView truth = view_tree(sealed_volume().healthy());
  REQUIRE(truth.size() > 3 * sealed_volume().files().size());
  for (const auto& [what, text] : view_tree(image))
    if (!truth.contains(what) || truth.at(what) != text)
      return fmt::format("{} of {}: {}", what.second, what.first, text);
  return {};
}

void judge_flip(BlockNo block, std::size_t bit) {
  const DiskImage& healthy = sealed_volume().healthy();
  DiskImage image = healthy;
  flip_in(image, block, bit);
  CHECK_THAT(wrong_result(image), Catch::Equals(""));
  const Repaired checked = repair_with(Repairer::fsck, image);
  INFO("fsck: " << checked.report);
  CHECK((checked.image == healthy));
  const Repaired scrubbed = repair_with(Repairer::scrub, image);
  INFO("scrub: " << scrubbed.report);
  CHECK(scrubbed.named_as_lost.empty());
  const SealedBytes after = bytes_at(scrubbed.image, block);
  const bool is_of_user = std::ranges::any_of(
      sealed_volume().files(), [&](const RepairJudge::File& file) { return file.metadata.contains(block); });
  const bool is_link_count = ondisk::has_meta_type(bytes_at(healthy, block), MetaType::dinode) &&
                             bit / 32 == offsetof(ondisk::Dinode, nlink) / 4;
  // No volume can be mounted without its root.
  const bool is_restored = is_of_user && !is_link_count && block != sealed_volume().file("").inode;
  CHECK((after == bytes_at(is_restored ? healthy : image, block)));
}

void judge_misdirected_write(BlockNo block, BlockNo source) {
  const RepairJudge& judge = sealed_volume();
  DiskImage image = judge.healthy();
  image.write(block.value * kSealedBlock, bytes_at(image, source));
  CHECK_THAT(wrong_result(image), Catch::Equals(""));
  const RepairJudge::Readings before = judge.read(image);
  for (const Repairer repairer : {Repairer::fsck, Repairer::scrub}) {
    const Repaired repaired = repair_with(repairer, image);
    INFO(repaired.report);
    CHECK_THAT(judge.violation(before, repaired, {block}), Catch::Equals(""));
    if (repairer == Repairer::fsck) CHECK_THAT(fsck_corral(repaired.image), Catch::Equals(""));
    // What is lost reads as zeros, and never as another file's bytes.
    const RepairJudge::Readings truth = judge.read(judge.healthy());
    for (const auto& [what, text] : judge.read(repaired.image))
      if (what.second.starts_with("block") && text.find_first_not_of('\0') != std::string::npos)
        CHECK((text == truth.at(what)));
  }
}

/// Appends a header to an unused journal, as a mount of an older release does before it changes a block.
void use_as_older_release(DamagedCluster& cluster, std::uint32_t flags) {
  const VolumeReader reader = cluster.must(VolumeReader::open(cluster.nodes[0]->device));
  const JournalMap map = cluster.must(find_journals(cluster.executor, reader)).back().map;
  const JournalHead head = cluster.must(find_head({cluster.executor, reader.device(), reader.geometry(), map}));
  const std::uint32_t next = (head.block + 1) % map.size_blocks();
  const AlignedBuffer header = encode_log_header(reader.geometry(), map,
                                                 {.journal = {},
                                                  .journal_inode = {},
                                                  .sequence = head.sequence + 1,
                                                  .flags = flags,
                                                  .tail = next,
                                                  .block = next,
                                                  .time = {},
                                                  .extras = {},
                                                  .mark = {.lineage = 0}});
  cluster.must(reader.device().write(map.block_at(next).value * kSealedBlock, header.span(), WriteMode::write_through));
}

void flip_beside(DamagedCluster& cluster, BlockNo block, std::size_t bit) {
  for (const auto& node : cluster.nodes) {
    cluster.must(node->filesystem->journal()->empty_log());
    node->filesystem->volume().cache.drop_clean();
  }
  AlignedBuffer bytes(kSealedBlock);
  cluster.disk.contents().read(block.value * kSealedBlock, bytes.span());
  ondisk::flip_bit(bytes.span(), bit);
  cluster.must(cluster.nodes[0]->device.write(block.value * kSealedBlock, bytes.span(), WriteMode::write_through));
}

scrub::Coverage scrub_for_coverage(DamagedCluster& cluster, std::uint32_t node) {
  scrub::Scrub run(cluster.filesystem(node), cluster.monitors.at(node), {});
  scrub::Coverage coverage;
  for (scrub::Position position; position.stage != scrub::Position::Stage::done;) {
    if (const auto found = cluster.must(run.step(position))) FAIL(describe({*found}));
    coverage += run.coverage();
  }
  return coverage;
}

}  // namespace

TEST_CASE("no flip or misdirected write gives a wrong result, and no repair makes one worse", "[seals]") {
  const auto by_type = sealed_blocks(sealed_volume().healthy());
  REQUIRE(std::ranges::equal(std::views::keys(by_type),
                             std::array{MetaType::resource_group, MetaType::resource_group_bitmap, MetaType::dinode,
                                        MetaType::indirect, MetaType::leaf, MetaType::journaled_data,
                                        MetaType::ea_block, MetaType::ea_data, MetaType::quota_change}));
  std::vector<std::vector<BlockNo>> groups(std::from_range, std::views::values(by_type));
  // Most dinodes are those of the small files, so the others get two more turns.
  std::vector<BlockNo> special = by_type.at(MetaType::dinode);
  for (const RepairJudge::File& file : sealed_volume().files())
    if (file.path.starts_with("/wide/")) std::erase(special, file.inode);
  groups.insert(groups.end(), 2, special);
  const std::uint64_t usual = is_sanitized_sample() ? 11 : 176;
  const std::uint64_t count = number_from_environment("CORRAL_SEEDS", sweeps_are_full() ? 10'000 : usual);
  const std::uint64_t first = number_from_environment("CORRAL_SEED", (run_seed() - 1) * count);
  for (std::uint64_t seed = first; seed < first + count; ++seed) {
    Random random(seed);
    const auto pick = [&](const std::vector<BlockNo>& blocks) { return blocks[random.below(blocks.size())]; };
    const std::vector<BlockNo>& similar = groups[seed % groups.size()];
    const BlockNo block = pick(similar);
    const BlockNo source = pick(random.chance(3, 4) ? similar : groups[random.below(groups.size())]);
    // Most fields are near the start.
    const std::size_t bit = random.below(8 * (random.chance(2, 3) ? 280 : kSealedBlock));
    INFO("CORRAL_SEED=" << seed << " CORRAL_SEEDS=1: block " << block.value << ", bit " << bit << ", source "
                        << source.value);
    if (seed % 4 == 0 && source != block)
      judge_misdirected_write(block, source);
    else
      judge_flip(block, bit);
  }
}

TEST_CASE("a pointer with two flipped bits never gives another file's data", "[seals]") {
  const RepairJudge& judge = sealed_volume();
  const auto [victim, owner] = GENERATE(std::pair("/one", "/other"), std::pair("/other", "/one"));
  DiskImage image = judge.healthy();
  const BlockNo indirect = pointer_in(image, judge.file(victim).inode);
  SealedBytes bytes = bytes_at(image, indirect);
  ondisk::pointers(bytes, sizeof(ondisk::MetaHeader))[0] =
      ondisk::pointers(bytes_at(image, pointer_in(image, judge.file(owner).inode)), sizeof(ondisk::MetaHeader))[0];
  REQUIRE_FALSE(ondisk::find_flipped_bit(bytes, indirect));
  image.write(indirect.value * kSealedBlock, bytes);
  CHECK_THAT(wrong_result(image), Catch::Equals(""));
  CHECK((bytes_at(repair_with(Repairer::scrub, image).image, indirect) == bytes));
  const Repaired checked = repair_with(Repairer::fsck, image);
  CHECK(checked.report.contains("could not be verified"));
  RepairJudge::Readings expected = judge.read(judge.healthy());
  expected.at({judge.file(victim).inode, "block 0"}) = std::string(kSealedBlock, '\0');
  CHECK((judge.read(checked.image) == expected));
  CHECK_THAT(fsck_corral(checked.image), Catch::Equals(""));
}

TEST_CASE("a stray pointer to another file's metadata gives none of that file's contents", "[seals]") {
  const RepairJudge& judge = sealed_volume();
  // The trees have two, one and three levels. Each stray pointer is met once before the right one, and once after it.
  const auto [victim, owner] =
      GENERATE(std::pair("/one", "/other"), std::pair("/other", "/one"), std::pair("/one", "/tall"),
               std::pair("/tall", "/one"), std::pair("/short", "/tall"), std::pair("/one", "/attributes"));
  CAPTURE(victim, owner);
  DiskImage image = judge.healthy();
  const BlockNo inode = judge.file(victim).inode;
  SealedBytes bytes = bytes_at(image, inode);
  SealedBytes theirs = bytes_at(image, judge.file(owner).inode);
  const auto first_pointer = [](SealedBytes& dinode) -> ondisk::be64& {
    return *std::ranges::find_if(ondisk::pointers(dinode, sizeof(ondisk::Dinode)), [](auto to) { return to != 0; });
  };
  if (const auto& other = ondisk::view<ondisk::Dinode>(theirs); other.eattr != 0) {
    ondisk::view<ondisk::Dinode>(bytes).eattr = other.eattr;
    ondisk::view<ondisk::Dinode>(bytes).flags = other.flags;
  } else {
    first_pointer(bytes) = first_pointer(theirs);
  }
  ondisk::flip_bit(bytes, kOwnerBit);
  REQUIRE_FALSE(ondisk::find_flipped_bit(bytes, inode));
  image.write(inode.value * kSealedBlock, bytes);
  const Repaired checked = repair_with(Repairer::fsck, image);
  INFO(checked.report);
  const RepairJudge::Readings truth = judge.read(judge.healthy());
  const RepairJudge::Readings after = judge.read(checked.image);
  REQUIRE(std::ranges::equal(std::views::keys(after), std::views::keys(truth)));
  for (const auto& [what, text] : after) {
    CAPTURE(what.first.value, what.second);
    const bool is_lost = what.first == inode && text.find_first_not_of('\0') == std::string::npos;
    CHECK((is_lost || text == truth.at(what)));
  }
  CHECK_THAT(judge.violation(judge.read(image), checked, {inode}), Catch::Equals(""));
  CHECK_THAT(fsck_corral(checked.image), Catch::Equals(""));
}

TEST_CASE("a pointer that differs in one bit is restored unless it leads to an older fsck's copy", "[seals]") {
  const RepairJudge& judge = sealed_volume();
  const BlockNo indirect = pointer_in(judge.healthy(), judge.file("/one").inode);
  DiskImage image = judge.healthy();
  SealedBytes bytes = bytes_at(image, indirect);
  const auto ours = ondisk::pointers(bytes, sizeof(ondisk::MetaHeader));
  SimulatedVolume bench(image);
  const Census census = must(bench.run(take_census(bench.executor, bench.device)));
  std::set<std::uint64_t> theirs;
  for (const char* path : {"/other", "/short", "/tall"}) {
    theirs.insert_range(census.at(judge.file(path).inode).blocks);
    std::erase_if(theirs, [&](std::uint64_t block) { return judge.file(path).metadata.contains(BlockNo(block)); });
  }
  const auto is_one_bit_apart = [](std::uint64_t a, std::uint64_t b) { return std::has_single_bit(a ^ b); };
  const auto own = std::ranges::find_first_of(ours, theirs, is_one_bit_apart);
  REQUIRE((own != ours.end()));
  const std::uint64_t foreign = *std::ranges::find_if(theirs, std::bind_front(is_one_bit_apart, own->value()));
  const std::uint64_t right = std::exchange(*own, foreign);
  SECTION("a flip into the other file") {
    image.write(indirect.value * kSealedBlock, bytes);
    CHECK((bytes_at(repair_with(Repairer::scrub, image).image, indirect) == bytes_at(judge.healthy(), indirect)));
  }
  SECTION("both files had one block, and this file has got a copy") {
    ondisk::seal(bytes, indirect, ondisk::kFirstEpoch);
    *own = right;
    image.write(indirect.value * kSealedBlock, bytes);
    const Repaired scrubbed = repair_with(Repairer::scrub, image);
    INFO(scrubbed.report);
    CHECK(scrubbed.report.contains("fails its checksum"));
    CHECK((bytes_at(scrubbed.image, indirect) == bytes));
  }
  CHECK((repair_with(Repairer::fsck, image).image == judge.healthy()));
}

TEST_CASE("a scrub finds a flip in an unused journal's quota_change file", "[seals]") {
  DiskImage image = sealed_volume().healthy();
  const BlockNo block = sealed_blocks(image).at(MetaType::quota_change).back();
  flip_in(image, block, 4000);
  CHECK_THAT(repair_with(Repairer::scrub, image).report, Catch::Contains(fmt::format("block {} (", block.value)));
}

TEST_CASE("power cuts within kernel GFS2's replay leave a healthy volume", "[seals]") {
  SimulatedDisk disk(formatted_volume(kSealedBlock, 20));
  MountedVolume mounted(disk);
  fill_volume(mounted);
  // The log must be dirty, and have no copy of the volume's statfs file.
  must(mounted.run(mounted.filesystem->journal()->empty_log()));
  must(mounted.run(mounted.operations().names.rename(mounted.filesystem->root(), "one", mounted.filesystem->root(),
                                                     "renamed", RenameMode{})));
  must(mounted.run(mounted.operations().sync()));
  const DiskImage crashed = disk.contents();
  SimulatedVolume bench(crashed);
  const VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
  const OfflineReplay log =
      must(bench.run(replay_offline(bench.executor, reader, {.dry_run = true, .only = {}}, Logger(bench.log)))).front();
  const LogHeaderExtras& head = log.report.head.extras;
  REQUIRE(head.local_dinodes > 0);
  const BlockNo master = must(bench.run(reader.system_file("statfs"))).number();

  DiskImage image = crashed;
  const auto change = [&image](BlockNo file, const auto& edit) {
    SealedBytes bytes = bytes_at(image, file);
    edit(ondisk::view<ondisk::StatfsChange>(bytes, sizeof(ondisk::Dinode)));
    REQUIRE(ondisk::seal_of(bytes, file) == ondisk::Seal::broken);
    image.write(file.value * kSealedBlock, bytes);
  };
  for (int cuts = GENERATE(1, 3); cuts > 0; --cuts) {
    change(master, [&head](ondisk::StatfsChange& counts) {
      counts.free = counts.free + static_cast<std::uint64_t>(head.local_free);
      counts.dinodes = counts.dinodes + static_cast<std::uint64_t>(head.local_dinodes);
    });
  }
  if (GENERATE(false, true)) change(log.journal.local_statfs, [](ondisk::StatfsChange& counts) { counts = {}; });
  REQUIRE(view_tree(crashed).contains({"", "df"}));
  CHECK((view_tree(image) == view_tree(crashed)));
  CHECK(repair_with(Repairer::fsck, image).report == repair_with(Repairer::fsck, crashed).report);

  // As `corral replay` does for a single journal.
  SimulatedVolume single(image);
  const VolumeReader replayed = must(single.run(VolumeReader::open(single.device)));
  must(single.run(replay_offline(single.executor, replayed, {.only = log.journal.id}, Logger(single.log))));
  CHECK(ondisk::seal_of(must(single.run(replayed.system_file("statfs"))).block(), master) == ondisk::Seal::intact);
}

TEST_CASE("fsck restores a flip beside the one-bit repair of an older fsck, which stays", "[seals]") {
  const RepairJudge& judge = sealed_volume();
  DiskImage image = judge.healthy();
  // As if the file had lost two of three names, and the older fsck had corrected its count.
  const BlockNo repaired = judge.file("/short").inode;
  SealedBytes bytes = bytes_at(image, repaired);
  ondisk::view<ondisk::Dinode>(bytes).nlink = 3;
  ondisk::seal(bytes, repaired, ondisk::kFirstEpoch);
  ondisk::view<ondisk::Dinode>(bytes).nlink = 1;
  image.write(repaired.value * kSealedBlock, bytes);
  flip_in(image, judge.file("/one").inode, kOwnerBit);
  CHECK((bytes_at(repair_with(Repairer::scrub, image).image, repaired) == bytes));
  const Repaired checked = repair_with(Repairer::fsck, image);
  INFO(checked.report);
  CHECK(checked.report.contains("could not be verified"));
  CHECK((checked.image == judge.healthy()));
}

TEST_CASE("an allocation goal that fsck.gfs2 has repaired by one bit stays", "[seals]") {
  const RepairJudge& judge = sealed_volume();
  DiskImage image = judge.healthy();
  const BlockNo repaired = judge.file("/short").inode;
  SealedBytes bytes = bytes_at(image, repaired);
  auto& goal = ondisk::view<ondisk::Dinode>(bytes).goal_meta;
  goal = goal ^ std::uint64_t{1} << 40;
  ondisk::seal(bytes, repaired, ondisk::kFirstEpoch);
  goal = goal ^ std::uint64_t{1} << 40;
  image.write(repaired.value * kSealedBlock, bytes);
  CHECK((bytes_at(repair_with(Repairer::scrub, image).image, repaired) == bytes));
  CHECK((repair_with(Repairer::fsck, image).image == judge.healthy()));
}

TEST_CASE("a replay corrects a flipped bit in the log, and refuses a misdirected block", "[seals]") {
  SimulatedDisk disk(formatted_volume(kSealedBlock, 20));
  MountedVolume mounted(disk);
  fill_volume(mounted);
  must(mounted.run(mounted.operations().names.unlink(mounted.filesystem->root(), "attributes")));
  must(mounted.run(mounted.operations().sync()));
  const auto replayed = [](const DiskImage& image) -> Result<DiskImage> {
    SimulatedVolume bench(image);
    TRY(const VolumeReader reader, bench.run(VolumeReader::open(bench.device)));
    TRY_VOID(bench.run(replay_offline(bench.executor, reader, {}, Logger(bench.log))));
    return bench.disk.contents();
  };
  const DiskImage crashed = disk.contents();
  const DiskImage expected = must(replayed(crashed));
  SimulatedVolume bench(crashed);
  const VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
  const OfflineReplay log =
      must(bench.run(replay_offline(bench.executor, reader, {.dry_run = true, .only = {}}, Logger(bench.log)))).front();
  const JournalAccess journal{bench.executor, bench.device, reader.geometry(), log.journal.map};
  const std::uint32_t length = journal.distance(log.report.head.tail, log.report.head.block);
  REQUIRE(length > 100);
  Random random(run_seed());
  std::set<MetaType> tried;
  for (std::uint32_t offset = 0; offset < length; ++offset) {
    const BlockNo block = log.journal.map.block_at(journal.forward(log.report.head.tail, offset));
    const MetaType type = ondisk::view<ondisk::MetaHeader>(bytes_at(crashed, block)).meta_type();
    if (type == MetaType::log_header || (!tried.insert(type).second && is_sanitized_sample())) continue;
    const std::size_t bit = random.below(random.chance(1, 2) ? 512 : 8 * kSealedBlock);
    // rg_crc has no seal around it, and the mount's own check finds its damage.
    if (type == MetaType::resource_group && bit / 32 == offsetof(ondisk::ResourceGroup, crc) / 4) continue;
    CAPTURE(offset, bit);
    DiskImage image = crashed;
    flip_in(image, block, bit);
    image = must(replayed(image));
    flip_in(image, block, bit);
    CHECK((image == expected));
  }
  CHECK(tried.contains(MetaType::log_descriptor));
  const auto newest = std::ranges::find_if(log.report.plan.blocks, [](const LoggedBlock& logged) {
    return logged.fate == LoggedBlock::Fate::write && !logged.journaled_data;
  });
  DiskImage image = crashed;
  image.write(log.journal.map.block_at(journal.forward(log.report.head.tail, newest->log_offset)).value * kSealedBlock,
              bytes_at(crashed, BlockNo(reader.superblock().master_dir.addr)));
  CHECK_FALSE(replayed(image));
}

TEST_CASE("a broken seal is damage unless an older release has written the volume since", "[seals]") {
  DamagedCluster cluster(2, 1);
  const BlockNo file = cluster.must(resolve(cluster.filesystem(0), "/v/file"));
  const BlockNo other = cluster.must(resolve(cluster.filesystem(0), "/v/other"));
  flip_beside(cluster, file, kOwnerBit);
  CHECK(cluster.run(cluster[0].attributes.get(file)).error().code() == EIO);
  flip_beside(cluster, file, kOwnerBit);

  // No node is told of it.
  use_as_older_release(cluster, ondisk::kLogHeadFlushNormal);
  flip_beside(cluster, other, kOwnerBit);
  CHECK(cluster.must(cluster[0].attributes.get(other)).uid == 1);
  CHECK(scrub_for_coverage(cluster, 0).sealed == 0);
  CHECK(scrub_for_coverage(cluster, 1).newly_sealed == 0);

  use_as_older_release(cluster, ondisk::kLogHeadUnmount);
  CHECK(scrub_for_coverage(cluster, 0).newly_sealed > 200);
  CHECK(scrub_for_coverage(cluster, 1).is_whole());
  flip_beside(cluster, other, kOwnerBit);
  CHECK(cluster.run(cluster[0].attributes.get(other)).error().code() == EIO);
  CHECK(cluster.scrub(1, {.repair = true}).size() == 1);
  CHECK(cluster.must(cluster[0].attributes.get(other)).uid == 1);
  cluster.stop();
  CHECK_THAT(fsck_corral(cluster.disk.contents()) + fsck_gfs2(cluster.disk.contents()), Catch::Equals(""));
}

TEST_CASE("a power cut at any point of a scrub that seals leaves a healthy volume", "[seals]") {
  DiskImage image = sealed_volume().healthy();
  for (const auto& [type, blocks] : sealed_blocks(image)) {
    for (const BlockNo block : blocks) {
      SealedBytes bytes = bytes_at(image, block);
      ondisk::seal(bytes, block, {});
      image.write(block.value * kSealedBlock, bytes);
    }
  }
  SimulatedDisk disk(image);
  MountedVolume mounted(disk, {}, SimulatedDeviceOptions::realistic());
  const auto scrub_all = [](Filesystem& filesystem) -> Task<Result<std::vector<scrub::Verdict>>> {
    scrub::DamageMonitor monitor(filesystem, {});
    auto verdicts = co_await scrub_to_end(filesystem, monitor, {});
    co_await monitor.end();
    co_return verdicts;
  };
  CHECK(must(mounted.run(scrub_all(*mounted.filesystem))).empty());
  mounted.unmount();
  CHECK((sealed_blocks(disk.contents()) == sealed_blocks(sealed_volume().healthy())));
  const std::uint64_t step = sweeps_are_full() ? 1 : disk.event_count() / (is_sanitized_sample() ? 3 : 30) + 1;
  for (std::uint64_t event = 0; event <= disk.event_count(); event += step) {
    CAPTURE(event);
    const DiskImage cut = disk.after({.event = event, .seed = run_seed() + event});
    CHECK((view_tree(cut) == view_tree(image)));
    CHECK_FALSE(fsck_corral(cut).contains("checksum"));
  }
}
