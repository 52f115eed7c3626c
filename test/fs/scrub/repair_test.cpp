// A repair makes nothing worse. The sweeps damage each metadata block in turn, in every way, and judge fsck and scrub
// by what a mount reads. CORRAL_SEED chooses the garbage and the stray pointers.
#include "base/ondisk/checksum.h"
#include "test/fs/scrub/repair_judge.h"
#include "test/support/file_census.h"
#include "test/support/golden_disk.h"
#include "test/support/mounted_cluster.h"
#include "test/support/mounted_volume.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::test;

namespace {

using Bytes = std::vector<std::byte>;
constexpr std::uint32_t kShapesBlock = 1024;
constexpr std::size_t kSector = 512;

Bytes block_of(const DiskImage& image, BlockNo block, std::uint32_t size = kShapesBlock) {
  Bytes bytes(size);
  image.read(block.value * size, bytes);
  return bytes;
}

void edit_block(DiskImage& image, BlockNo block, std::uint32_t size, const auto& change) {
  Bytes bytes = block_of(image, block, size);
  change(std::span(bytes));
  image.write(block.value * size, bytes);
}

void edit_dinode(DiskImage& image, BlockNo block, std::uint32_t size, const auto& change) {
  edit_block(image, block, size, [&](std::span<std::byte> bytes) { change(ondisk::view<ondisk::Dinode>(bytes)); });
}

void unseal(std::span<std::byte> block) {
  ondisk::seal(block, {}, {});
}

void fill_randomly(std::span<std::byte> bytes, Random& random) {
  for (std::byte& byte : bytes)
    byte = static_cast<std::byte>(random.next());
}

std::span<ondisk::be64> pointers_of(std::span<std::byte> block) {
  const bool is_dinode = ondisk::has_meta_type(block, ondisk::MetaType::dinode);
  return ondisk::pointers(block, is_dinode ? sizeof(ondisk::Dinode) : sizeof(ondisk::MetaHeader));
}

/// Follows the first pointer so many times.
BlockNo descend(const DiskImage& image, BlockNo block, std::uint32_t levels) {
  for (; levels > 0; --levels) {
    Bytes bytes = block_of(image, block);
    block = BlockNo(*std::ranges::find_if(pointers_of(bytes), [](ondisk::be64 pointer) { return pointer != 0; }));
  }
  return block;
}

/// Makes files of every height and sparse shape. Small blocks give tall trees.
class ShapeMaker {
 public:
  DiskImage make() {
    for (std::uint32_t height = 1; height <= geometry_.max_height(); ++height)
      make_shapes(height);
    put(mounted_.create("stuffed"), 0, 300);
    put(mounted_.create("dense"), 0, 300'000);
    const BlockNo reserved = mounted_.create("reserved");
    put(reserved, 0, 2000);
    must(mounted_.run(files().fallocate(reserved, FALLOC_FL_KEEP_SIZE, 200'000, 3000)));
    const BlockNo attributes = mounted_.create("attributes");
    put(attributes, 200'000, 10);
    for (int i = 0; i < 3; ++i)
      must(mounted_.run(mounted_.operations().attributes.set_xattr(attributes, fmt::format("user.{}", i),
                                                                   Bytes(i == 0 ? 2000 : 600, std::byte{7}), {}, {})));
    const BlockNo small = must(mounted_.run(create(mounted_.operations(), root(), "small", directory())));
    put(must(mounted_.run(create(mounted_.operations(), small, "inner", regular()))), 0, 2000);
    make_imitations();
    mounted_.unmount();
    return punched_like_the_kernel();
  }

 private:
  FileOperations& files() { return mounted_.operations().files; }
  BlockNo root() { return mounted_.filesystem->root(); }
  void put(BlockNo inode, std::uint64_t offset, std::size_t size) {
    Bytes bytes(size);
    fill_randomly(bytes, random_);
    must(mounted_.run(files().write(inode, offset, bytes, {})));
  }
  void resize(BlockNo inode, std::uint64_t size) {
    AttributeChange change;
    change.size_bytes = size;
    must(mounted_.run(mounted_.operations().attributes.set(inode, change, kRoot)));
  }

  void make_shapes(std::uint32_t height) {
    // The first byte that needs this height.
    const std::uint64_t far = height == 1 ? 5000 : geometry_.height_capacity_blocks(height - 1) * kShapesBlock;
    const auto make = [&](std::string_view shape, std::initializer_list<std::uint64_t> offsets) {
      const BlockNo inode = mounted_.create(fmt::format("{}{}", shape, height));
      for (const std::uint64_t offset : offsets)
        put(inode, offset, 1500);
      return inode;
    };
    make("tail", {far});
    make("ends", {0, far / 2, far});
    resize(make("cut", {0, far}), 1200);
    if (height > 4) return;
    resize(make("extended", {0, far}), far * 1000);
    if (height > 1) punched_.emplace_back(make("punched", {0, far}), height);
  }

  /// A file may hold any bytes, such as those of an indirect block or of a directory.
  void make_imitations() {
    Bytes indirect(kShapesBlock);
    ondisk::view<ondisk::MetaHeader>(indirect).set(ondisk::MetaType::indirect);
    pointers_of(indirect)[0] = root().value;
    const BlockNo image = mounted_.create("image");
    for (const std::uint64_t block : {0, 1, 200})
      must(mounted_.run(files().write(image, block * kShapesBlock, indirect, {})));
    const BlockNo listing = mounted_.create("listing");
    Bytes dot(ondisk::dirent_bytes(1));
    auto& dirent = ondisk::view<ondisk::Dirent>(dot);
    dirent.inum.addr = listing.value;
    dirent.hash = ondisk::name_hash(".");
    dirent.name_length = 1;
    dirent.name()[0] = '.';
    must(mounted_.run(files().write(listing, 0, dot, {})));
  }

  /// Kernel GFS2 can leave an empty indirect block where it punches a hole. The data goes to a file that is deleted.
  DiskImage punched_like_the_kernel() {
    DiskImage image = disk_.contents();
    for (const auto& [inode, height] : punched_) {
      SimulatedDisk disk(image);
      MountedVolume mounted(disk);
      const BlockNo spare = mounted.create("spare");
      mounted.unmount();
      image = disk.contents();
      edit_block(image, descend(image, inode, height - 1), kShapesBlock, [&](std::span<std::byte> bottom) {
        edit_block(image, spare, kShapesBlock, [&](std::span<std::byte> bytes) {
          std::ranges::swap_ranges(pointers_of(bytes).first(2), pointers_of(bottom).first(2));
          ondisk::view<ondisk::Dinode>(bytes).height = 1;
          ondisk::view<ondisk::Dinode>(bytes).blocks = 3;
          unseal(bytes);
        });
        unseal(bottom);
      });
      edit_block(image, inode, kShapesBlock, [](std::span<std::byte> bytes) {
        ondisk::view<ondisk::Dinode>(bytes).blocks = ondisk::view<ondisk::Dinode>(bytes).blocks - 2;
        unseal(bytes);
      });
      image = without_spare(image);
    }
    return image;
  }
  static DiskImage without_spare(const DiskImage& image) {
    SimulatedDisk disk(image);
    MountedVolume mounted(disk);
    must(mounted.run(mounted.operations().names.unlink(mounted.filesystem->root(), "spare")));
    mounted.unmount();
    return disk.contents();
  }

  ondisk::Geometry geometry_{kShapesBlock};
  SimulatedDisk disk_{formatted_volume(kShapesBlock, 48)};
  MountedVolume mounted_{disk_};
  Random random_{1};
  std::vector<std::pair<BlockNo, std::uint32_t>> punched_;
};

const RepairJudge& sealed_shapes() {
  static const RepairJudge judge(ShapeMaker().make(), {""});
  return judge;
}

/// As an older program writes them, so only the structure shows damage.
const RepairJudge& shapes() {
  static const RepairJudge judge = [] {
    DiskImage image = sealed_shapes().healthy();
    for (const BlockNo block : sealed_shapes().metadata())
      edit_block(image, block, kShapesBlock, unseal);
    return RepairJudge(std::move(image), {""});
  }();
  return judge;
}

enum class Blow : std::uint8_t {
  zeros,
  zeros_in_first_sector,
  zeros_in_last_sector,
  garbage,
  garbage_in_last_sector,
  misdirected_write,
  stray_pointer,
  count,
};

/// Another metadata block, if possible of the same type.
BlockNo pick_similar(const RepairJudge& judge, BlockNo block, Random& random) {
  const auto type_at = [&](BlockNo at) {
    return ondisk::view<ondisk::MetaHeader>(block_of(judge.healthy(), at, judge.block_size())).type.value();
  };
  BlockNo other;
  for (int tries = 0; tries < 100 && (!other || other == block || type_at(other) != type_at(block)); ++tries)
    other = judge.metadata()[random.below(judge.metadata().size())];
  return other;
}

void strike(const RepairJudge& judge, BlockNo block, std::span<std::byte> bytes, Blow blow, Random& random) {
  if (blow == Blow::zeros) std::ranges::fill(bytes, std::byte{0});
  if (blow == Blow::zeros_in_first_sector) std::ranges::fill(bytes.first(kSector), std::byte{0});
  if (blow == Blow::zeros_in_last_sector) std::ranges::fill(bytes.last(kSector), std::byte{0});
  if (blow == Blow::garbage) fill_randomly(bytes, random);
  if (blow == Blow::garbage_in_last_sector) fill_randomly(bytes.last(kSector), random);
  if (blow == Blow::misdirected_write)
    judge.healthy().read(pick_similar(judge, block, random).value * bytes.size(), bytes);
  const bool has_tree =
      ondisk::has_meta_type(bytes, ondisk::MetaType::indirect) ||
      (ondisk::has_meta_type(bytes, ondisk::MetaType::dinode) && ondisk::view<ondisk::Dinode>(bytes).height != 0);
  if (blow != Blow::stray_pointer || !has_tree) return;
  const auto all = pointers_of(bytes);
  const auto used = std::ranges::find_if(all, [](ondisk::be64 pointer) { return pointer != 0; });
  if (used != all.end()) *used = pick_similar(judge, BlockNo(*used), random).value;
}

/// Returns how many of the two have brought back everything.
int judge_repairs(const RepairJudge& judge, const DiskImage& image, BlockNo damaged) {
  const RepairJudge::Readings before = judge.read(image);
  int whole = 0;
  for (const Repairer repairer : {Repairer::fsck, Repairer::scrub}) {
    const Repaired repaired = repair_with(repairer, image);
    INFO((repairer == Repairer::fsck ? "fsck: " : "scrub: ") << repaired.report);
    CHECK_THAT(judge.violation(before, repaired, {damaged}), Catch::Equals(""));
    whole += judge.is_whole(repaired.image) ? 1 : 0;
    if (repairer != Repairer::fsck) continue;
    CHECK_FALSE(repaired.refused);
    CHECK_THAT(repair_with(repairer, repaired.image).report, Catch::Equals(""));
  }
  return whole;
}

void check_healthy(const RepairJudge& judge) {
  const Repaired checked = repair_with(Repairer::fsck, judge.healthy());
  CHECK_THAT(checked.report, Catch::Equals(""));
  CHECK((checked.image == judge.healthy()));
  const Repaired scrubbed = repair_with(Repairer::scrub, judge.healthy());
  CHECK_THAT(scrubbed.report, Catch::Equals(""));
  CHECK(judge.is_whole(scrubbed.image));
}

/// The short form tries about `sample` cases, which the run's seed shifts.
bool is_sampled(std::uint64_t index, std::uint64_t count, std::uint64_t sample) {
  std::uint64_t step = count / (is_sanitized_sample() ? 3 : sample) + 1;
  // Every kind of blow gets its turn.
  if (step % std::to_underlying(Blow::count) == 0) ++step;
  return sweeps_are_full() || index % step == run_seed() % step;
}

void sweep_blocks(const RepairJudge& judge, std::uint64_t sample) {
  check_healthy(judge);
  const std::uint64_t seed = number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t blows = std::to_underlying(Blow::count);
  const std::uint64_t count = judge.metadata().size() * blows;
  for (std::uint64_t index = 0; index < count; ++index) {
    if (!is_sampled(index, count, sample)) continue;
    const BlockNo block = judge.metadata()[index / blows];
    INFO("CORRAL_SEED=" << seed << ", block " << block.value << ", blow " << index % blows);
    Random random(seed * count + index);
    DiskImage image = judge.healthy();
    edit_block(image, block, judge.block_size(),
               [&](std::span<std::byte> bytes) { strike(judge, block, bytes, Blow(index % blows), random); });
    if (image != judge.healthy()) judge_repairs(judge, image, block);
  }
}

/// Sets each file's height to its neighbours, to none and to an impossible one, and its block count to a wrong one.
void sweep_heights(const RepairJudge& judge, std::uint64_t sample) {
  constexpr std::uint64_t kChanges = 6;
  const std::uint64_t count = judge.files().size() * kChanges;
  for (std::uint64_t index = 0; index < count; ++index) {
    const RepairJudge::File& file = judge.files()[index / kChanges];
    if (file.places.empty() || !is_sampled(index, count, sample)) continue;
    INFO(file.path << ", change " << index % kChanges);
    DiskImage image = judge.healthy();
    bool is_provable = true;
    edit_dinode(image, file.inode, judge.block_size(), [&](ondisk::Dinode& dinode) {
      const int height = dinode.height;
      const std::array<int, kChanges> heights{height + 1, std::max(height - 1, 0), 0, 200, height, height};
      const std::array<std::uint64_t, kChanges> missing{0, 0, 0, 0, 1, file.data_blocks};
      dinode.height = static_cast<std::uint16_t>(heights[index % kChanges]);
      dinode.blocks = dinode.blocks - missing[index % kChanges];
      // One block proves nothing, and a small file is valid without its tree.
      is_provable = file.data_blocks != 1 && (dinode.height != 0 || file.data_blocks > 1);
    });
    // With a greater height, these two seem to have data that can be read.
    if (index % kChanges == 0 && (file.path == "/image" || file.path == "/listing")) is_provable = false;
    // Empty indirect blocks count the same when they are taken for data.
    if (index % kChanges == 1 && file.data_blocks == 0) is_provable = false;
    if (image == judge.healthy()) continue;
    // A scrub may leave it to fsck to lower a tree with one branch, or to raise one whose data does not end at EOF.
    Bytes dinode = block_of(image, file.inode, judge.block_size());
    const auto branches = std::ranges::count_if(pointers_of(dinode), [](ondisk::be64 pointer) { return pointer != 0; });
    const int whole = judge_repairs(judge, image, file.inode);
    const bool ends_at_eof = file.path != "/reserved" && !file.path.starts_with("/extended");
    const bool needs_fsck = (index % kChanges == 0 && branches == 1) || (index % kChanges == 1 && !ends_at_eof);
    if (is_provable) CHECK(whole >= (needs_fsck ? 1 : 2));
  }
}

}  // namespace

TEST_CASE("no repair of a damaged block makes a file worse", "[repair]") {
  sweep_blocks(shapes(), 60);
  sweep_blocks(sealed_shapes(), 30);
}

TEST_CASE("a wrong height is corrected, and a right one stays", "[repair]") {
  sweep_heights(shapes(), 30);
  sweep_heights(sealed_shapes(), 15);
}

TEST_CASE("the loss of a tree's first indirect block of any level does not lower the tree", "[repair]") {
  const RepairJudge::File& file = shapes().file(GENERATE("/ends4", "/punched3"));
  const std::uint32_t height = ondisk::view<ondisk::Dinode>(block_of(shapes().healthy(), file.inode)).height;
  for (std::uint32_t level = 1; level < height; ++level) {
    DiskImage image = shapes().healthy();
    const BlockNo block = descend(image, file.inode, level);
    image.fill(block.value * kShapesBlock, kSector, std::byte{0});
    judge_repairs(shapes(), image, block);
  }
}

TEST_CASE("a misdirected write of an indirect block makes neither file worse", "[repair]") {
  // These trees are taller, or have data that looks like indirect blocks.
  const auto [victim, source] = GENERATE(std::pair("/extended3", "/punched4"), std::pair("/punched3", "/cut4"),
                                         std::pair("/extended3", "/image"));
  const BlockNo top = descend(shapes().healthy(), shapes().file(victim).inode, 1);
  DiskImage image = shapes().healthy();
  image.write(top.value * kShapesBlock, block_of(image, descend(image, shapes().file(source).inode, 1)));
  INFO(victim << " has a block of " << source);
  judge_repairs(shapes(), image, top);
}

TEST_CASE("a stray pointer does not get another file's indirect block repaired", "[repair]") {
  // The damaged file comes first on the disk, so it is the first to claim the block.
  const BlockNo inode = shapes().file("/tail3").inode;
  const BlockNo foreign = descend(shapes().healthy(), shapes().file("/dense").inode, 1);
  const bool as_attributes = GENERATE(false, true);
  DiskImage image = shapes().healthy();
  edit_block(image, inode, kShapesBlock, [&](std::span<std::byte> bytes) {
    auto& dinode = ondisk::view<ondisk::Dinode>(bytes);
    (as_attributes ? dinode.eattr : pointers_of(bytes)[5]) = foreign.value;
    if (as_attributes) dinode.flags = dinode.flags | ondisk::kDinodeEaIndirect;
  });
  CHECK(judge_repairs(shapes(), image, inode) == 2);
}

TEST_CASE("on a full volume no file loses the blocks that a damaged one points to", "[repair]") {
  SimulatedDisk disk(shapes().healthy());
  MountedVolume mounted(disk);
  const BlockNo filler = mounted.create("filler");
  const Bytes contents(1 << 20);
  std::uint64_t size = 0;
  while (const auto written = mounted.run(mounted.operations().files.write(filler, size, contents, {})))
    size += *written;
  mounted.unmount();
  DiskImage image = disk.contents();
  const BlockNo foreign = descend(image, shapes().file("/dense").inode, 1);
  edit_block(image, shapes().file("/tail2").inode, kShapesBlock,
             [&](std::span<std::byte> bytes) { pointers_of(bytes)[5] = foreign.value; });
  const Repaired repaired = repair_with(Repairer::fsck, image);
  CHECK(repaired.report.contains("the volume is full"));
  CHECK((repaired.image == image));
}

TEST_CASE("a file with a stray system flag is not freed", "[repair]") {
  const BlockNo inode = shapes().file(GENERATE("", "/small", "/dense")).inode;
  DiskImage image = shapes().healthy();
  edit_dinode(image, inode, kShapesBlock,
              [](ondisk::Dinode& dinode) { dinode.flags = dinode.flags | ondisk::kDinodeSystem; });
  CHECK(judge_repairs(shapes(), image, inode) >= 1);
}

TEST_CASE("a lost root directory is not recreated in a file's block", "[repair]") {
  const BlockNo inode = shapes().file("/dense").inode;
  const BlockNo target = descend(shapes().healthy(), inode, GENERATE(0u, 2u));
  DiskImage image = shapes().healthy();
  // A subdirectory would show where the root was.
  for (const char* path : {"", "/small"})
    image.fill(shapes().file(path).inode.value * kShapesBlock, kShapesBlock, std::byte{0});
  edit_block(image, BlockNo(ondisk::kSuperblockOffsetBytes / kShapesBlock), kShapesBlock,
             [&](std::span<std::byte> bytes) { ondisk::view<ondisk::Superblock>(bytes).root_dir.addr = target.value; });
  const Repaired repaired = repair_with(Repairer::fsck, image);
  CHECK(repaired.report.contains("belongs to another file"));
  CHECK((repaired.image == image));
}

TEST_CASE("an unattended repair does not guess the root directory", "[repair]") {
  const bool root_is_lost = GENERATE(false, true);
  DiskImage image = shapes().healthy();
  image.fill(ondisk::kSuperblockOffsetBytes, kShapesBlock, std::byte{0});
  if (root_is_lost) image.fill(shapes().file("").inode.value * kShapesBlock, kShapesBlock, std::byte{0});
  SimulatedVolume bench(image);
  const CheckedImage checked = check_image(bench, {.write = true, .unattended = true},
                                           [](const fsck::Finding&) { return fsck::Outcome::repaired; });
  CHECK(checked.outcome.has_value() == !root_is_lost);
  CHECK((bench.disk.contents() == image) == root_is_lost);
  CHECK_FALSE(repair_with(Repairer::fsck, image).refused);
}

TEST_CASE("no repair makes a file of the golden volumes worse", "[golden]") {
  const auto image = golden_disk("basic-1k/volume.img");
  if (!image) return;
  const RepairJudge judge(*image, {"sparse"});
  sweep_blocks(judge, 10);
  sweep_heights(judge, 5);
}

// test/interop/repair-volume has kernel GFS2 fill the volume.
TEST_CASE("no repair makes a file of the given volume worse", "[.given]") {
  const char* path = std::getenv("CORRAL_VOLUME");
  REQUIRE(path != nullptr);
  const RepairJudge judge(must(DiskImage::load(path)), {""});
  sweep_blocks(judge, 40);
  sweep_heights(judge, 15);
}
