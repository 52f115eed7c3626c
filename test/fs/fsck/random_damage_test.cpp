// Random damage to small volumes: never a crash or a hang, the second run finds nothing, and inodes that were not hit
// keep what they have. CORRAL_SEED chooses the first seed, CORRAL_SEEDS how many are tried for each block size.
#include <cstdlib>
#include <cstring>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "base/random.h"
#include "fs/fsck/check.h"
#include "test/support/catch.h"
#include "test/support/environment.h"
#include "test/support/file_census.h"
#include "test/support/mounted_volume.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::test;

namespace {

std::vector<std::byte> random_bytes(std::size_t count, Random& random) {
  std::vector<std::byte> bytes(count);
  for (std::byte& byte : bytes)
    byte = static_cast<std::byte>(random.next());
  return bytes;
}

void write_file(MountedVolume& mounted, BlockNo parent, const std::string& name, std::uint64_t offset,
                std::size_t bytes, Random& random) {
  NewNode node;
  node.mode = S_IFREG | 0644;
  const BlockNo inode = must(mounted.run(mounted.operations().names.create(parent, name, node, {}))).attributes.inode;
  if (bytes == 0) return;
  const std::vector<std::byte> contents = random_bytes(bytes, random);
  must(mounted.run(mounted.operations().files.write(inode, offset, contents, {})));
}

BlockNo make_directory(MountedVolume& mounted, BlockNo parent, const std::string& name) {
  NewNode node;
  node.mode = S_IFDIR | 0755;
  return must(mounted.run(mounted.operations().names.create(parent, name, node, {}))).attributes.inode;
}

/// A volume with some of everything that a checker meets.
DiskImage populated(std::uint32_t block_size, std::uint64_t mebibytes = 24) {
  SimulatedDisk disk(formatted_volume(block_size, mebibytes));
  Random random(block_size);
  MountedVolume mounted(disk);
  const BlockNo root = mounted.filesystem->root();
  const BlockNo wide = make_directory(mounted, root, "wide");
  for (int i = 0; i < 150; ++i)
    write_file(mounted, wide, fmt::format("a file with a name of some length, number {}", i), 0, random.below(300),
               random);
  const BlockNo deep = make_directory(mounted, make_directory(mounted, make_directory(mounted, root, "a"), "b"), "c");
  for (int i = 0; i < 12; ++i)
    write_file(mounted, deep, fmt::format("large{}", i), random.below(4) << 16, 1 + random.below(200'000), random);
  write_file(mounted, root, "sparse", 3 << 20, 5000, random);
  for (int i = 0; i < 5; ++i) {
    NewNode link;
    link.mode = S_IFLNK | 0777;
    link.symlink_target = fmt::format("target {}", i);
    must(mounted.run(mounted.operations().names.create(root, fmt::format("link{}", i), link, {})));
  }
  for (int i = 0; i < 4; ++i) {
    write_file(mounted, root, fmt::format("attributes{}", i), 0, 100, random);
    std::vector<std::byte> value = random_bytes(static_cast<std::size_t>(i) * 1500 + 20, random);
    must(mounted.run(mounted.operations().attributes.set_xattr(mounted.find(fmt::format("attributes{}", i)),
                                                               "user.test", std::move(value), {}, {})));
  }
  mounted.unmount();
  return disk.contents();
}

/// The same, with names removed and files made and grown since, all of which only the journal knows.
DiskImage crashed(std::uint32_t block_size, std::uint64_t mebibytes = 24) {
  SimulatedDisk disk(populated(block_size, mebibytes));
  Random random(block_size);
  MountedVolume mounted(disk);
  const BlockNo root = mounted.filesystem->root();
  const BlockNo wide = mounted.find("wide");
  for (int i = 0; i < 40; ++i)
    must(mounted.run(
        mounted.operations().names.unlink(wide, fmt::format("a file with a name of some length, number {}", 3 * i))));
  for (int i = 0; i < 40; ++i)
    write_file(mounted, wide, fmt::format("later {}", i), 0, random.below(20'000), random);
  make_directory(mounted, root, "later");
  must(mounted.run(mounted.operations().sync()));
  return disk.after({.event = disk.event_count(), .seed = 1});
}

struct Damage {
  std::set<std::uint64_t> blocks;
};

/// A block that is not all zeros: most of a small volume is empty.
std::uint64_t pick_block(const DiskImage& image, std::uint32_t block_size, Random& random) {
  std::vector<std::byte> bytes(block_size);
  for (int tries = 0; tries < 200; ++tries) {
    const std::uint64_t block = random.below(image.size_bytes() / block_size);
    image.read(block * block_size, bytes);
    // Log blocks are many and alike.
    const bool log = ondisk::has_meta_type(bytes, ondisk::MetaType::log_header);
    const bool empty = std::ranges::all_of(bytes, [](std::byte b) { return b == std::byte{0}; });
    if (!empty && (!log || random.chance(1, 50))) return block;
  }
  return ondisk::kSuperblockOffsetBytes / block_size;
}

Damage do_damage(DiskImage& image, std::uint32_t block_size, Random& random) {
  Damage damage;
  for (std::uint64_t i = random.between(1, 6); i > 0; --i) {
    const std::uint64_t block = pick_block(image, block_size, random);
    damage.blocks.insert(block);
    std::vector<std::byte> bytes(block_size);
    image.read(block * block_size, bytes);
    switch (random.below(5)) {
      case 0:
        std::ranges::fill(bytes, std::byte{0});
        break;
      case 1:
        bytes = random_bytes(block_size, random);
        break;
      case 2:
        // Another block in its place.
        image.read(pick_block(image, block_size, random) * block_size, bytes);
        break;
      default:
        // Most fields are near the start.
        for (std::uint64_t n = random.between(1, 8); n > 0; --n)
          bytes[random.chance(1, 2) ? random.below(256) : random.below(block_size)] =
              static_cast<std::byte>(random.next());
    }
    image.write(block * block_size, bytes);
  }
  return damage;
}

void tell(const DiskImage& sound, const Census& census, std::uint32_t block_size, std::uint64_t seed) {
  INFO("replay with: CORRAL_SEED=" << seed << " CORRAL_SEEDS=1, block size " << block_size);
  Random random(seed);
  DiskImage image = sound;
  const Damage damage = do_damage(image, block_size, random);
  SimulatedVolume bench(image);
  const CheckedImage repaired = check_image(bench, true);
  INFO("found: " << words_of(repaired));
  REQUIRE(repaired.outcome);
  CHECK(repaired.report.remaining == 0);
  const CheckedImage again = check_image(bench, false);
  CHECK(words_of(again) == "");
  auto loss = bench.run(find_loss(bench.device, census, damage.blocks));
  REQUIRE(loss);
  CHECK(*loss == "");
}

struct DirentPlace {
  std::uint64_t block;
  std::size_t offset;
};

/// Where names and inodes of a volume stand.
struct NamesAndInodes {
  std::vector<DirentPlace> dirents;
  std::vector<std::uint64_t> dinodes;
  std::vector<std::uint64_t> leaves;
};

NamesAndInodes find_names(const DiskImage& image, std::uint32_t block_size) {
  NamesAndInodes found;
  std::vector<std::byte> bytes(block_size);
  for (std::uint64_t block = 0; block < image.size_bytes() / block_size; ++block) {
    image.read(block * block_size, bytes);
    const bool leaf = ondisk::has_meta_type(bytes, ondisk::MetaType::leaf);
    const bool dinode = ondisk::has_meta_type(bytes, ondisk::MetaType::dinode);
    if (leaf) found.leaves.push_back(block);
    if (dinode) found.dinodes.push_back(block);
    const bool stuffed = dinode && S_ISDIR(ondisk::view<ondisk::Dinode>(bytes).mode) &&
                         (ondisk::view<ondisk::Dinode>(bytes).flags & ondisk::kDinodeHashedDirectory) == 0;
    if (!leaf && !stuffed) continue;
    for (std::size_t offset = ondisk::first_dirent_bytes(bytes); offset < block_size;) {
      const auto& dirent = ondisk::view<ondisk::Dirent>(bytes, offset);
      if (!ondisk::is_unused(dirent)) found.dirents.push_back({block, offset});
      offset += dirent.record_length;
    }
  }
  return found;
}

void damage_dirent(ondisk::Dirent& dirent, const ondisk::Dirent& other, Random& random) {
  switch (random.below(7)) {
    case 0:
      dirent.inum = other.inum;
      break;
    case 1:
      dirent.inum = other.inum;
      dirent.type = other.type;
      break;
    case 2:
      dirent.inum.formal_ino = dirent.inum.formal_ino + 1;
      break;
    case 3:
      dirent.type = dirent.type ^ 12;
      break;
    case 4:
      dirent.hash = dirent.hash ^ 1;
      break;
    case 5:
      // Another name, of the same length.
      dirent.name()[0] = static_cast<char>(random.chance(1, 4) ? '/' : dirent.name()[0] ^ 1);
      dirent.hash = ondisk::name_hash(ondisk::name_of(dirent));
      break;
    default:
      if (dirent.name_length != other.name_length) break;
      std::memcpy(dirent.name(), other.name(), other.name_length);
      dirent.hash = other.hash;
  }
}

void damage_dinode(ondisk::Dinode& dinode, Random& random) {
  switch (random.below(6)) {
    case 0:
      dinode.nlink = dinode.nlink + 1;
      break;
    case 1:
      dinode.nlink = dinode.nlink - 1;
      break;
    case 2:
      dinode.num.formal_ino = dinode.num.formal_ino + 1;
      break;
    case 3:
      dinode.flags = dinode.flags ^ ondisk::kDinodeSystem;
      break;
    case 4:
      dinode.entries = dinode.entries + 1;
      break;
    default:
      dinode.mode = dinode.mode ^ 0140000;
  }
}

/// One to three faults that only a comparison of names with inodes shows.
void damage_names(DiskImage& image, const NamesAndInodes& places, std::uint32_t block_size, Random& random) {
  std::vector<std::byte> bytes(block_size);
  std::vector<std::byte> others(block_size);
  for (std::uint64_t i = random.between(1, 3); i > 0; --i) {
    std::uint64_t block = places.dinodes[random.below(places.dinodes.size())];
    const std::uint64_t kind = random.below(10);
    if (kind == 0) {
      block = places.leaves[random.below(places.leaves.size())];
      image.read(block * block_size, bytes);
      ondisk::view<ondisk::Leaf>(bytes).entries = ondisk::view<ondisk::Leaf>(bytes).entries + 1;
    } else if (kind < 4) {
      image.read(block * block_size, bytes);
      damage_dinode(ondisk::view<ondisk::Dinode>(bytes), random);
    } else {
      const std::uint64_t which = random.below(places.dirents.size());
      // A neighbour often lies in the same directory.
      const DirentPlace& other =
          places
              .dirents[random.chance(1, 2) ? (which + 1) % places.dirents.size() : random.below(places.dirents.size())];
      block = places.dirents[which].block;
      image.read(block * block_size, bytes);
      image.read(other.block * block_size, others);
      damage_dirent(ondisk::view<ondisk::Dirent>(bytes, places.dirents[which].offset),
                    ondisk::view<ondisk::Dirent>(others, other.offset), random);
    }
    image.write(block * block_size, bytes);
  }
}

}  // namespace

TEST_CASE("what does not fit between names and inodes is found without a list of inodes, and repaired") {
  const std::uint64_t first = number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t seeds = sweep_seeds(150);
  for (const std::uint32_t block_size : {4096u, 512u}) {
    const DiskImage sound = populated(block_size);
    const NamesAndInodes places = find_names(sound, block_size);
    REQUIRE(places.dirents.size() > 170);
    REQUIRE(!places.leaves.empty());
    std::uint64_t damaged = 0;
    for (std::uint64_t seed = first; seed < first + seeds; ++seed) {
      INFO("replay with: CORRAL_SEED=" << seed << " CORRAL_SEEDS=1, block size " << block_size);
      Random random(seed);
      DiskImage image = sound;
      damage_names(image, places, block_size, random);
      SimulatedVolume bench(image);
      const std::string found = words_of(check_image(bench, false));
      CHECK(found == words_of(check_image(bench, false, true)));
      damaged += found.empty() ? 0 : 1;
      const CheckedImage repaired = check_image(bench, true);
      INFO("repaired: " << words_of(repaired));
      REQUIRE(repaired.outcome);
      CHECK(repaired.report.remaining == 0);
      CHECK(words_of(check_image(bench, false)) == "");
    }
    if (seeds >= 30) CHECK(damaged > seeds / 2);
  }
}

TEST_CASE("random damage is repaired in one run, and hurts no other file") {
  const std::uint64_t first = number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t seeds = sweep_seeds(60);
  for (const std::uint32_t block_size : {4096u, 1024u, 512u}) {
    const DiskImage sound = populated(block_size);
    SimulatedVolume bench(sound);
    CHECK(words_of(check_image(bench, false)) == "");
    const Census census = must(bench.run(take_census(bench.executor, bench.device)));
    REQUIRE(census.size() > 170);
    for (std::uint64_t seed = first; seed < first + seeds; ++seed)
      tell(sound, census, block_size, seed);
    // A copy of the master directory, which named the system files once more until it was freed.
    if (block_size == 4096) tell(sound, census, block_size, 391);
  }
}

TEST_CASE("random damage to a volume that was not unmounted is repaired in one run") {
  const std::uint64_t first = number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t seeds = sweep_seeds(60);
  for (const std::uint32_t block_size : {4096u, 512u}) {
    const DiskImage dirty = crashed(block_size);
    for (std::uint64_t seed = first; seed < first + seeds; ++seed) {
      INFO("replay with: CORRAL_SEED=" << seed << " CORRAL_SEEDS=1, block size " << block_size);
      Random random(seed);
      DiskImage image = dirty;
      do_damage(image, block_size, random);
      SimulatedVolume bench(image);
      const CheckedImage repaired = check_image(bench, true);
      INFO("found: " << words_of(repaired));
      REQUIRE(repaired.outcome);
      CHECK(repaired.report.remaining == 0);
      CHECK(words_of(check_image(bench, false)) == "");
    }
  }
}

TEST_CASE("an operator who declines some repairs can have them made later") {
  const std::uint64_t first = number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t seeds = sweep_seeds(60);
  // Large enough for a second journal: where a lost one is freed, a new one is made.
  const DiskImage sound = populated(1024, 48);
  const DiskImage dirty = crashed(1024, 48);
  const NamesAndInodes places = find_names(sound, 1024);
  for (std::uint64_t seed = first; seed < first + seeds; ++seed) {
    INFO("replay with: CORRAL_SEED=" << seed << " CORRAL_SEEDS=1");
    Random random(seed);
    DiskImage image = random.chance(1, 3) ? dirty : sound;
    if (random.chance(1, 2))
      do_damage(image, 1024, random);
    else
      damage_names(image, places, 1024, random);
    SimulatedVolume bench(image);
    fsck::CheckOptions options;
    options.write = true;
    const CheckedImage answered = check_image(bench, options, [&random](const fsck::Finding&) {
      return random.chance(1, 2) ? fsck::Outcome::repaired : fsck::Outcome::declined;
    });
    const CheckedImage later = check_image(bench, true);
    INFO("first " << words_of(answered) << "then " << words_of(later));
    REQUIRE(later.outcome);
    CHECK(later.report.remaining == 0);
    CHECK(words_of(check_image(bench, false)) == "");
  }
}

TEST_CASE("a repair that is cut off ends the same in a further run") {
  const DiskImage sound = populated(1024);
  SimulatedVolume bench(sound);
  const Census census = must(bench.run(take_census(bench.executor, bench.device)));
  for (std::uint64_t seed = 1; seed <= 12; ++seed) {
    Random random(seed);
    DiskImage image = sound;
    const Damage damage = do_damage(image, 1024, random);
    SimulatedVolume whole(image);
    const CheckedImage repaired = check_image(whole, true);
    REQUIRE(repaired.outcome);
    for (std::uint64_t i = 0; i < 6; ++i) {
      const PowerCut cut{.event = random.below(whole.disk.event_count() + 1), .seed = random.next()};
      INFO("seed " << seed << ", event " << cut.event << ", fate " << cut.seed);
      SimulatedVolume next(whole.disk.after(cut));
      const CheckedImage further = check_image(next, true);
      REQUIRE(further.outcome);
      CHECK(further.report.remaining == 0);
      CHECK(further.report.inodes == repaired.report.inodes);
      CHECK(words_of(check_image(next, false)) == "");
      CHECK(must(next.run(find_loss(next.device, census, damage.blocks))) == "");
    }
  }
}
