#include "test/support/simulated_disk.h"

#include <map>
#include <set>
#include <vector>

#include "test/support/catch.h"

using namespace corral;
using Unstable = PowerCut::Unstable;

namespace {
constexpr std::uint32_t kSector = 512;
constexpr std::uint64_t kSectors = 24;

std::vector<std::byte> pattern(std::uint64_t sectors, int value) {
  return std::vector<std::byte>(sectors * kSector, static_cast<std::byte>(value));
}

/// The value that fills a sector; -1 if the sector itself is torn.
int sector_value(const DiskImage& image, std::uint64_t sector) {
  std::vector<std::byte> bytes(kSector);
  image.read(sector * kSector, bytes);
  for (std::byte byte : bytes) {
    if (byte != bytes[0]) return -1;
  }
  return static_cast<int>(bytes[0]);
}

SimulatedDisk empty_disk(bool volatile_cache = true) {
  DeviceGeometry geometry = SimulatedDisk::default_geometry();
  geometry.volatile_write_cache = volatile_cache;
  return SimulatedDisk(DiskImage(kSectors * kSector), geometry);
}

/// What a sector may hold after a cut, worked out from the definition of stable, without a log replay: per write the
/// event at which it began and ended, per flush likewise.
struct Model {
  struct Write {
    int value = 0;
    std::uint64_t first = 0, sectors = 0;
    bool through = false;
    bool failed = false;
    std::uint64_t began = 0, ended = kNever;
    std::shared_ptr<DiskOperation> operation;
  };
  struct Flush {
    std::uint64_t began = 0, ended = kNever;
    bool failed = false;
  };
  static constexpr std::uint64_t kNever = ~std::uint64_t{0};

  bool covers(const Write& write, std::uint64_t sector) const {
    if (sector < write.first || sector >= write.first + write.sectors) return false;
    return !write.failed || write.operation->landed[sector - write.first];
  }
  bool stable_at(const Write& write, std::uint64_t event) const {
    if (write.failed || write.ended >= event) return write.failed && flushed(write, event);
    return write.through || !volatile_cache || flushed(write, event);
  }
  bool flushed(const Write& write, std::uint64_t event) const {
    for (const Flush& flush : flushes) {
      if (!flush.failed && flush.ended < event && write.ended < flush.began) return true;
    }
    return false;
  }
  /// First the value if all that is not stable is lost, then whatever else may have landed over it.
  std::pair<int, std::set<int>> allowed(std::uint64_t sector, std::uint64_t event) const {
    int base = 0;
    std::uint64_t base_ended = 0;
    for (const Write& write : writes) {
      if (write.ended < event && covers(write, sector) && stable_at(write, event) && write.ended + 1 > base_ended) {
        base = write.value;
        base_ended = write.ended + 1;
      }
    }
    std::set<int> values{base};
    for (const Write& write : writes) {
      if (write.began >= event || sector < write.first || sector >= write.first + write.sectors) continue;
      bool in_flight = write.ended >= event;
      if (in_flight || (covers(write, sector) && write.ended + 1 > base_ended)) values.insert(write.value);
    }
    return {base, values};
  }

  bool volatile_cache = true;
  std::vector<Write> writes;
  std::vector<Flush> flushes;
};

/// Random writes, flushes and failures that overlap in time and place.
Model run_random(SimulatedDisk& disk, Random& random, int steps) {
  Model model;
  model.volatile_cache = disk.geometry().volatile_write_cache;
  std::map<std::size_t, SimulatedDisk::Operation> flying_writes;
  std::map<std::size_t, SimulatedDisk::Operation> flying_flushes;
  for (int step = 0; step < steps; ++step) {
    std::uint64_t draw = random.below(20);
    if (draw < 8) {
      Model::Write write;
      write.value = static_cast<int>(model.writes.size() + 1);
      write.first = random.below(kSectors);
      write.sectors = random.between(1, std::min<std::uint64_t>(6, kSectors - write.first));
      write.through = random.chance(1, 4);
      write.began = disk.event_count();
      write.operation = disk.begin_write(write.first * kSector, pattern(write.sectors, write.value),
                                         write.through ? WriteMode::write_through : WriteMode::cached);
      flying_writes[model.writes.size()] = write.operation;
      model.writes.push_back(write);
    } else if (draw < 16 && !flying_writes.empty()) {
      auto chosen = std::next(flying_writes.begin(), static_cast<std::ptrdiff_t>(random.below(flying_writes.size())));
      Model::Write& write = model.writes[chosen->first];
      write.ended = disk.event_count();
      write.failed = random.chance(1, 6);
      REQUIRE((write.failed ? disk.fail(chosen->second, random) : disk.end(chosen->second, random)));
      flying_writes.erase(chosen);
    } else if (draw < 18) {
      flying_flushes[model.flushes.size()] = disk.begin_flush();
      model.flushes.push_back({.began = disk.event_count() - 1, .ended = Model::kNever, .failed = false});
    } else if (!flying_flushes.empty()) {
      auto chosen = flying_flushes.begin();
      Model::Flush& flush = model.flushes[chosen->first];
      flush.ended = disk.event_count();
      flush.failed = random.chance(1, 6);
      REQUIRE((flush.failed ? disk.fail(chosen->second, random) : disk.end(chosen->second, random)));
      flying_flushes.erase(chosen);
    }
  }
  return model;
}

void check_against_model(bool volatile_cache, std::uint64_t seed, std::uint64_t& reached, std::uint64_t& possible) {
  INFO("seed " << seed);
  Random random(seed);
  SimulatedDisk disk = empty_disk(volatile_cache);
  Model model = run_random(disk, random, 120);
  for (std::uint64_t event = 0; event <= disk.event_count(); ++event) {
    DiskImage lost = disk.after({.event = event, .unstable = Unstable::lost, .seed = 0});
    std::vector<std::set<int>> seen(kSectors);
    for (std::uint64_t cut = 0; cut < 30; ++cut) {
      DiskImage image = disk.after({.event = event, .unstable = Unstable::random, .seed = cut});
      for (std::uint64_t sector = 0; sector < kSectors; ++sector)
        seen[sector].insert(sector_value(image, sector));
    }
    for (std::uint64_t sector = 0; sector < kSectors; ++sector) {
      auto [base, values] = model.allowed(sector, event);
      INFO("event " << event << " sector " << sector);
      REQUIRE(sector_value(lost, sector) == base);
      for (int value : seen[sector])
        REQUIRE(values.contains(value));
      reached += seen[sector].size();
      possible += values.size();
    }
  }
  REQUIRE(disk.after({.event = disk.event_count(), .unstable = Unstable::landed, .seed = 0}).size_bytes() ==
          disk.contents().size_bytes());
}
}  // namespace

TEST_CASE("after a cut every sector holds what the definition of stable allows, and all of that is found") {
  std::uint64_t reached = 0;
  std::uint64_t possible = 0;
  for (std::uint64_t seed = 1; seed <= 6; ++seed)
    check_against_model(true, seed, reached, possible);
  REQUIRE(reached > possible * 9 / 10);
}

TEST_CASE("without a volatile cache only what is in flight is uncertain") {
  std::uint64_t reached = 0;
  std::uint64_t possible = 0;
  for (std::uint64_t seed = 100; seed <= 102; ++seed)
    check_against_model(false, seed, reached, possible);
  REQUIRE(reached > possible * 9 / 10);
}

TEST_CASE("landed: a cut with nothing in flight changes nothing that a reader saw") {
  Random random(7);
  SimulatedDisk disk = empty_disk();
  for (int i = 1; i < 10; ++i)
    disk.end(disk.begin_write(random.below(kSectors - 4) * kSector, pattern(4, i), WriteMode::cached), random);
  REQUIRE(disk.after({.event = disk.event_count(), .unstable = Unstable::landed, .seed = 0}) == disk.contents());
  REQUIRE(disk.after({.event = disk.event_count(), .unstable = Unstable::lost, .seed = 0}) ==
          DiskImage(kSectors * kSector));
}

TEST_CASE("a flush makes stable what ended before it began, and nothing else") {
  Random random(1);
  SimulatedDisk disk = empty_disk();
  disk.end(disk.begin_write(0, pattern(1, 1), WriteMode::cached), random);
  auto overlapping = disk.begin_write(kSector, pattern(1, 2), WriteMode::cached);
  auto flush = disk.begin_flush();
  disk.end(overlapping, random);
  auto value_after = [&](std::uint64_t sector) {
    return sector_value(disk.after({.event = disk.event_count(), .unstable = Unstable::lost, .seed = 0}), sector);
  };
  REQUIRE(value_after(0) == 0);
  disk.end(flush, random);
  REQUIRE(value_after(0) == 1);
  REQUIRE(value_after(1) == 0);
  disk.fail(disk.begin_flush(), random);
  REQUIRE(value_after(1) == 0);
}

TEST_CASE("a write that was written through is not undone by an older one that was not") {
  Random random(1);
  SimulatedDisk disk = empty_disk();
  disk.end(disk.begin_write(0, pattern(4, 1), WriteMode::cached), random);
  disk.end(disk.begin_write(kSector, pattern(1, 2), WriteMode::write_through), random);
  for (std::uint64_t seed = 0; seed < 50; ++seed) {
    DiskImage image = disk.after({.event = disk.event_count(), .unstable = Unstable::random, .seed = seed});
    REQUIRE(sector_value(image, 1) == 2);
  }
}

TEST_CASE("cuts may be asked for in any order and are the same each time") {
  Random random(3);
  SimulatedDisk disk = empty_disk();
  run_random(disk, random, 80);
  std::vector<DiskImage> images;
  for (std::uint64_t event = 0; event <= disk.event_count(); ++event)
    images.push_back(disk.after({.event = event, .unstable = Unstable::random, .seed = event}));
  for (std::uint64_t event = disk.event_count() + 1; event-- > 0;)
    REQUIRE(disk.after({.event = event, .unstable = Unstable::random, .seed = event}) == images[event]);
}

TEST_CASE("forgetting the log keeps what is not stable unstable, and operations in flight alive") {
  Random random(1);
  SimulatedDisk disk = empty_disk();
  disk.end(disk.begin_write(0, pattern(1, 1), WriteMode::cached), random);
  auto flying = disk.begin_write(kSector, pattern(1, 2), WriteMode::write_through);
  disk.forget_history();
  REQUIRE(disk.event_count() == 0);
  REQUIRE(disk.after({.event = 0, .unstable = Unstable::lost, .seed = 0}) == DiskImage(kSectors * kSector));
  DiskImage landed = disk.after({.event = 0, .unstable = Unstable::landed, .seed = 0});
  REQUIRE(sector_value(landed, 0) == 1);
  REQUIRE(sector_value(landed, 1) == 2);
  REQUIRE(disk.end(flying, random));
  DiskImage lost = disk.after({.event = 1, .unstable = Unstable::lost, .seed = 0});
  REQUIRE(sector_value(lost, 0) == 0);
  REQUIRE(sector_value(lost, 1) == 2);
}

TEST_CASE("a power cut now: unstable writes go, what was in flight never ends") {
  Random random(1);
  SimulatedDisk disk = empty_disk();
  disk.end(disk.begin_write(0, pattern(1, 1), WriteMode::cached), random);
  disk.end(disk.begin_write(kSector, pattern(1, 2), WriteMode::write_through), random);
  auto flying = disk.begin_write(2 * kSector, pattern(1, 3), WriteMode::cached);
  disk.power_cut(Unstable::lost, 0);
  REQUIRE_FALSE(disk.end(flying, random));
  REQUIRE(sector_value(disk.contents(), 0) == 0);
  REQUIRE(sector_value(disk.contents(), 1) == 2);
  REQUIRE(sector_value(disk.contents(), 2) == 0);
  REQUIRE(disk.event_count() == 0);
}

TEST_CASE("a discarded range reads as before, as zero or as something else, and a cut may undo it") {
  std::set<int> read;
  std::set<int> cut;
  for (std::uint64_t seed = 0; seed < 60; ++seed) {
    Random random(seed);
    SimulatedDisk disk = empty_disk();
    disk.end(disk.begin_write(0, pattern(8, 1), WriteMode::write_through), random);
    auto discard = disk.begin_discard(0, 8 * kSector);
    DiskImage during = disk.after({.event = disk.event_count(), .unstable = Unstable::random, .seed = seed});
    cut.insert(sector_value(during, 3));
    REQUIRE(sector_value(disk.contents(), 3) == 1);
    disk.end(discard, random);
    read.insert(sector_value(disk.contents(), 3));
    DiskImage lost = disk.after({.event = disk.event_count(), .unstable = Unstable::lost, .seed = seed});
    REQUIRE(sector_value(lost, 3) == 1);
    disk.end(disk.begin_flush(), random);
    REQUIRE(disk.after({.event = disk.event_count(), .unstable = Unstable::lost, .seed = 0}) == disk.contents());
  }
  REQUIRE(read == std::set<int>{0, 1, 0xDB});
  REQUIRE(cut == std::set<int>{0, 1, 0xDB});
}

TEST_CASE("a read beside a write sees a mix of old and new sectors") {
  Random random(5);
  SimulatedDisk disk = empty_disk();
  auto flying = disk.begin_write(2 * kSector, pattern(8, 9), WriteMode::cached);
  std::set<int> seen;
  for (int i = 0; i < 20; ++i) {
    std::vector<std::byte> bytes(4 * kSector, std::byte{0xFF});
    disk.read(0, bytes, random);
    REQUIRE(bytes[0] == std::byte{0});
    REQUIRE(bytes[kSector] == std::byte{0});
    seen.insert(static_cast<int>(bytes[2 * kSector]) * 256 + static_cast<int>(bytes[3 * kSector]));
  }
  REQUIRE(seen == std::set<int>{0, 9, 9 * 256, 9 * 256 + 9});
}

TEST_CASE("thousands of cuts of a workload differ and take a moment") {
  Random random(11);
  constexpr std::uint64_t kDiskBytes = 64 << 20;
  DiskImage image(kDiskBytes);
  std::vector<std::byte> block(4096, std::byte{1});
  for (std::uint64_t offset = 0; offset < 16 << 20; offset += 4096)
    image.write(offset, block);
  SimulatedDisk disk(std::move(image));
  for (int i = 0; i < 400; ++i) {
    std::vector<std::byte> data(4096 * random.between(1, 4), static_cast<std::byte>(i));
    disk.end(disk.begin_write(random.below(16000) * 4096, std::move(data), WriteMode::cached), random);
    if (i % 20 == 19) disk.end(disk.begin_flush(), random);
  }
  std::uint64_t distinct = 0;
  DiskImage previous(kDiskBytes);
  for (std::uint64_t cut = 0; cut < 2'000; ++cut) {
    DiskImage after =
        disk.after({.event = cut * disk.event_count() / 2'000, .unstable = Unstable::random, .seed = cut});
    distinct += after == previous ? 0 : 1;
    previous = after;
  }
  REQUIRE(distinct > 1000);
}
