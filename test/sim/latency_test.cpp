// Serial round trips to the disk. Every command takes the same virtual time, so a duration counts them.
#include <cstring>

#include <linux/falloc.h>
#include <linux/fs.h>

#include "base/sanitizers.h"
#include "fs/fsck/check.h"
#include "fs/node/node_handover.h"
#include "test/sim/world.h"
#include "test/support/mounted_cluster.h"
#include "test/support/must.h"

namespace corral::test::latency {
namespace {

constexpr Duration kTrip = 5ms;
constexpr SimulatedLatency kLatency{.least = kTrip, .most = kTrip};

struct SlowWorld : sim::World {
  explicit SlowWorld(SimulatedDisk& disk) : World(disk, 1, {.read_latency = kLatency, .write_latency = kLatency}) {}
  std::int64_t trips() const { return (clock.now() - began) / kTrip; }
  Time began = clock.now();
};

DiskImage new_volume(std::uint32_t journal_mebibytes, std::uint64_t mebibytes, std::uint32_t journals = 1) {
  mkfs::FormatOptions options;
  options.journals = journals;
  options.lock_protocol = mkfs::kLockNolock;
  options.journal_mebibytes = journal_mebibytes;
  options.resource_group_mebibytes = 32;
  return formatted_volume(options, mebibytes);
}

std::int64_t trips_of_mount(SimulatedDisk& disk) {
  SlowWorld world(disk);
  must(world.mount({}, 1));
  const std::int64_t trips = world.trips();
  must(world.run(world.filesystem->unmount()));
  return trips;
}

std::int64_t trips_of_fsck(SimulatedDisk& disk) {
  SlowWorld world(disk);
  fsck::Findings findings([](const fsck::Finding&) { return fsck::Outcome::repaired; });
  CHECK(must(world.run(fsck::check_volume(world.executor, world.device, findings, {}, Logger(world.sink)))).findings ==
        0);
  return world.trips();
}

/// Each file gets `pieces` writes of `bytes`, each below an indirect block of its own. The journal stays dirty.
void add_files(SimulatedDisk& disk, int files, std::uint64_t pieces, std::size_t bytes) {
  sim::World world(disk, 1, {});
  must(world.mount({}, 1));
  Operations& operations = world.filesystem->operations();
  for (int i = 0; i < files; ++i) {
    const BlockNo file =
        must(world.run(create(operations, world.filesystem->root(), fmt::format("{}-{}", pieces, i), regular())));
    for (std::uint64_t piece = 0; piece < pieces; ++piece)
      must(world.run(write(operations, file, piece << 21, std::string(bytes, 0))));
  }
  must(world.run(world.filesystem->journal()->flush()));
}

TEST_CASE("a mount and a replay keep the disk's queue deep", "[latency]") {
  SimulatedDisk disk(new_volume(128, 400));
  disk.keep_no_history();
  CHECK(trips_of_mount(disk) <= 78);
  add_files(disk, CORRAL_SANITIZED ? 3000 : 14000, 1, 4096);
  CHECK(trips_of_mount(disk) <= 300);
}

TEST_CASE("fsck reads groups, indirect blocks and dinodes ahead", "[latency]") {
  SimulatedDisk disk(new_volume(8, 8192));
  disk.keep_no_history();
  std::int64_t before = trips_of_fsck(disk);
  CHECK(before <= 100);
  for (const auto& [files, pieces] : {std::pair(1, 512), std::pair(256, 1)}) {
    CAPTURE(files, pieces);
    add_files(disk, files, pieces, 160'000);
    trips_of_mount(disk);
    const std::int64_t after = trips_of_fsck(disk);
    CHECK(after - std::exchange(before, after) <= 15);
  }
}

TEST_CASE("a mount reads all journals at once", "[latency]") {
  SimulatedDisk one(new_volume(8, 400));
  SimulatedDisk many(new_volume(8, 400, 16));
  CHECK(trips_of_mount(many) <= trips_of_mount(one) + 10);
}

constexpr std::size_t kMebibyte = std::size_t{1} << 20;

/// Two nodes that commit only when they must.
struct SlowCluster : MountedCluster {
  explicit SlowCluster(std::uint32_t journal_mebibytes = 32)
      : MountedCluster(2, 1, volume(journal_mebibytes), rarely_committing()) {
    disk.keep_no_history();
    for (const auto& node : nodes)
      node->device.set_latency(kLatency);
  }
  static DiskImage volume(std::uint32_t journal_mebibytes) {
    mkfs::FormatOptions options;
    options.lock_table = "test:slow";
    options.journals = 2;
    options.journal_mebibytes = journal_mebibytes;
    options.resource_group_mebibytes = 32;
    return formatted_volume(options, 2048);
  }
  static MountOptions rarely_committing() {
    MountOptions options;
    options.commit_interval = 1h;
    return options;
  }
  std::int64_t trips(const auto& work) {
    const Time began = clock.now();
    work();
    return (clock.now() - began) / kTrip;
  }
  /// The trips of calls that the nodes make in turn, each after the other's hold time.
  std::int64_t trips_in_turns(int turns, const auto& call) {
    Duration took{};
    for (int i = 0; i < turns; ++i) {
      pass(30ms);
      const Time began = clock.now();
      call((*this)[i % 2]);
      took += clock.now() - began;
    }
    return took / kTrip;
  }
  BlockNo add_file(const std::string& name, std::size_t bytes) {
    const BlockNo file = must(create(first(), root(), name, regular()));
    must(write(first(), file, 0, std::string(bytes, 'x')));
    return file;
  }
  void add_files(int count) {
    for (int i = 0; i < count; ++i)
      add_file(std::to_string(i), 4096);
    must(first().sync());
  }
  Operations& first() { return (*this)[0]; }
  Operations& second() { return (*this)[1]; }
};

TEST_CASE_METHOD(SlowCluster, "a hand-over leaves unrelated blocks in the log, and a replay leaves its own alone",
                 "[latency]") {
  const BlockNo file = add_file("shared", 1);
  must(find(second(), root(), "shared"));
  add_files(1000);
  must(write(first(), file, 0, "old"));
  const std::uint64_t writes = nodes[0]->device.counters().writes;
  CHECK(trips([&] { CHECK(must(second().attributes.get(file)).size_bytes == 3); }) <= 10);
  CHECK(nodes[0]->device.counters().writes - writes <= 10);
  must(write(second(), file, 0, "new"));
  unmount(1);
  kill(0);
  mount(0);
  CHECK(must(read_all(first(), must(find(first(), root(), "shared")))) == "new");
  CHECK(must(read_all(first(), must(find(first(), root(), "999")))) == std::string(4096, 'x'));
  unmount_all();
  check_volume();
}

/// Two nodes that create files in one directory as fast as a kernel would send the requests.
struct BusyDirectory : SlowCluster {
  struct Cost {
    double trips, reads;  ///< for each create
  };
  Cost measure(int entries, std::uint64_t iops, Duration pause = 300us) {
    for (const auto& node : nodes)
      node->device.set_latency({});
    const BlockNo top = must(create(first(), root(), "spool", directory()));
    const BlockNo file = must(create(first(), top, "file", regular()));
    for (int i = 1; i < entries; ++i)
      must(first().names.link(file, top, std::to_string(i)));
    must(create(second(), must(find(second(), root(), "spool")), "other", regular()));
    must(first().sync());
    must(second().sync());
    pass(5s);
    array.iops = iops;
    for (const auto& node : nodes) {
      node->device.set_latency(kLatency);
      node->device.add_throttle(array);
    }
    const auto reads = [this] { return nodes[0]->device.counters().reads + nodes[1]->device.counters().reads; };
    const std::uint64_t reads_before = reads();
    const Time end = clock.now() + 10s;
    int creates = 0;
    const auto work = [&](std::uint32_t node) -> Task<void> {
      while (clock.now() < end && creates < 3000) {
        const std::string name = fmt::format("new-{}", creates++);
        const auto absent = co_await find((*this)[node], top, name);
        CHECK_FALSE(absent.has_value());
        const auto created = co_await create((*this)[node], top, name, regular());
        CHECK(created.has_value());
        co_await executor.sleep_for(pause);
      }
    };
    std::vector<Task<void>> tasks;
    tasks.push_back(work(0));
    tasks.push_back(work(1));
    const auto took = static_cast<double>(trips([&] { together(std::move(tasks)); }));
    const Cost cost{took / creates, static_cast<double>(reads() - reads_before) / creates};
    unmount_all();
    return cost;
  }
  SimulatedThrottle array;
};

TEST_CASE_METHOD(BusyDirectory, "a busy node reads a shared directory's leaves together", "[latency]") {
  CHECK(measure(3000, 1'000'000).trips <= 0.4);
}

TEST_CASE_METHOD(BusyDirectory, "a node stops reading leaves that it has no time to use", "[latency]") {
  CHECK(measure(12'000, 1'000'000, 4ms).reads <= 2);
}

TEST_CASE_METHOD(BusyDirectory, "a huge shared directory is not read ahead, nor handed over after each lookup",
                 "[latency]") {
  const std::uint64_t iops = GENERATE(1'000'000, 500);
  CAPTURE(iops);
  const Cost cost = measure(100'000, iops);
  CHECK(cost.reads <= 2);
  CHECK(cost.trips <= (iops == 500 ? 4 : 2));
}

TEST_CASE_METHOD(SlowCluster, "busy writers get longer turns, but a visitor does not wait for one", "[latency]") {
  for (const auto& node : nodes)
    node->device.set_latency({.least = 100us, .most = 100us});
  const BlockNo top = must(create(first(), root(), "spool", directory()));
  must(find(second(), root(), "spool"));
  int names = 0;
  Duration longest{};
  const auto work = [&](std::uint32_t node, Duration pause) -> Task<void> {
    for (const Time end = clock.now() + 4s; clock.now() < end;) {
      const Time began = clock.now();
      const auto created = co_await create((*this)[node], top, std::to_string(names++), regular());
      CHECK(created.has_value());
      if (node == 1) longest = std::max(longest, clock.now() - began);
      co_await executor.sleep_for(pause);
    }
  };
  const bool visits = GENERATE(false, true);
  const std::uint64_t demotes = nodes[0]->filesystem->glocks().counters().demotes;
  std::vector<Task<void>> tasks;
  tasks.push_back(work(0, 500us));
  tasks.push_back(work(1, visits ? 20ms : 500us));
  together(std::move(tasks));
  CHECK(longest < (visits ? 50ms : 300ms));
  if (!visits) CHECK(nodes[0]->filesystem->glocks().counters().demotes - demotes < 30);
}

TEST_CASE("the size of a cluster's journal does not lengthen its replay", "[latency]") {
  SlowCluster cluster(128);
  const Journal& journal = *cluster.nodes[0]->filesystem->journal();
  const std::uint32_t when_empty = journal.free_log_blocks();
  const BlockNo file = cluster.add_file("journaled", 0);
  cluster.must(cluster.first().attributes.set_flags(file, FS_JOURNAL_DATA_FL, kRoot));
  for (std::uint64_t offset = 0; offset < 60 * kMebibyte; offset += kMebibyte) {
    cluster.must(write(cluster.first(), file, offset, std::string(kMebibyte, 0)));
    REQUIRE(when_empty - journal.free_log_blocks() < 11'000);
  }
}

TEST_CASE_METHOD(SlowCluster, "removing another node's new files moves no glock back and forth", "[latency]") {
  constexpr int kFiles = 400;
  const std::uint64_t free_before = must(first().statistics()).free_blocks;
  add_files(kFiles);
  // The kernel drops an unused inode when it is asked to.
  Scope forgets(executor);
  const auto forget = [this](BlockNo inode) -> Task<void> {
    co_await executor.sleep_for(100us);
    first().inodes.forget(inode, 1);
  };
  nodes[0]->filesystem->glocks().on_free_wanted = [&](BlockNo inode) { forgets.spawn(forget(inode)); };
  for (int i = 0; i < kFiles; ++i)
    second().inodes.forget(must(find(second(), root(), std::to_string(i))), 1);
  const std::int64_t took = trips([&] {
    for (int i = 0; i < kFiles; ++i)
      must(second().names.unlink(root(), std::to_string(i)));
  });
  CHECK(took <= kFiles / 4);
  pass(5s);
  CHECK(must(first().statistics()).free_blocks + 20 >= free_before);
}

TEST_CASE_METHOD(SlowCluster, "small sequential reads beside a writer are read ahead", "[latency]") {
  const bool is_remote = GENERATE(false, true);
  const BlockNo file = add_file("log", 8 * kMebibyte);
  must(first().sync());
  Operations& reader = is_remote ? second() : first();
  must(reader.files.open(must(find(reader, root(), "log")), O_RDONLY));
  bool is_done = false;
  const auto append = [&]() -> Task<void> {
    while (!is_done) {
      const auto written = co_await write(first(), file, 0, "line", O_APPEND);
      CHECK(written.has_value());
      co_await executor.sleep_for(2ms);
    }
  };
  const auto scan = [&]() -> Task<void> {
    AlignedBuffer record(10240);
    for (std::uint64_t offset = 0; offset < 7 * kMebibyte; offset += record.size()) {
      const auto length = co_await reader.files.read_with_readahead(file, offset, record.span());
      CHECK(length.value_or(0) == record.size());
      co_await executor.sleep_for(100us);
    }
    is_done = true;
  };
  std::vector<Task<void>> tasks;
  tasks.push_back(append());
  tasks.push_back(scan());
  const std::int64_t took = trips([&] { together(std::move(tasks)); });
  CHECK((is_remote ? static_cast<std::int64_t>(nodes[0]->filesystem->glocks().counters().demotes) : took) < 70);
}

TEST_CASE_METHOD(SlowCluster, "readahead never returns bytes that have changed", "[latency]") {
  constexpr std::uint64_t kBytes = 300'000;
  const BlockNo file = add_file("file", kBytes);
  must(find(second(), root(), "file"));
  must(first().files.open(file, O_RDONLY));
  AlignedBuffer ahead(8192);
  AlignedBuffer plain(8192);
  for (std::uint64_t step = 0, offset = 0; step < 3000; ++step) {
    Operations& changer = random.below(4) == 0 ? second() : first();
    const std::uint64_t at = std::min(offset + random.below(40'000), kBytes);
    std::ranges::fill(plain.span(), static_cast<std::byte>(step));
    AttributeChange resize;
    resize.size_bytes = at;
    switch (random.below(24)) {
      case 0:
        must(changer.files.write(file, at, plain.span().first(random.between(1, 8192)), {}));
        break;
      case 1:
        must(changer.files.write(file, at / 4096 * 4096, plain.span(), {.flags = O_DIRECT}));
        break;
      case 2:
        must(changer.files.fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, 5000));
        break;
      case 3:
        must(changer.attributes.set(file, resize, kRoot));
        must(changer.files.write(file, kBytes, plain.span(), {}));
        break;
      default:
        break;
    }
    const std::size_t wanted = random.between(1, 8192);
    const std::size_t length = must(first().files.read_with_readahead(file, offset, ahead.span().first(wanted)));
    REQUIRE(must(first().files.read(file, offset, plain.span().first(wanted))) == length);
    REQUIRE(std::memcmp(ahead.data(), plain.data(), length) == 0);
    offset = length == 0 ? 0 : offset + length + (random.chance(1, 4) ? random.below(6000) : 0);
  }
}

TEST_CASE_METHOD(SlowCluster, "the parts of a direct write past EOF overlap, and fail together", "[latency]") {
  const bool fails = GENERATE(false, true);
  const BlockNo file = add_file("file", 16 * kMebibyte);
  must(first().sync());
  // The fourth part or so lies there. A failed write of metadata would withdraw the node.
  const std::uint64_t bad = (file.value * 4096) + (20 * kMebibyte);
  if (fails)
    nodes[0]->device.add_fault({.operations = SimulatedFault::writes, .begin_bytes = bad, .end_bytes = bad + 1});
  const AlignedBuffer part(kMebibyte);
  const auto write_part = [&](std::uint64_t index) -> Task<void> {
    const auto written = co_await first().files.write(file, index * kMebibyte, part.span(), {.flags = O_DIRECT});
    CHECK(written.value_or(0) == (fails ? 0 : kMebibyte));
  };
  std::vector<Task<void>> parts;
  parts.reserve(8);
  for (std::uint64_t index = 16; index < 24; ++index)
    parts.push_back(write_part(index));
  CHECK(trips([&] { together(std::move(parts)); }) <= 4);
  CHECK(must(first().attributes.get(file)).size_bytes == (fails ? 16 : 24) * kMebibyte);
  unmount_all();
  check_volume();
}

TEST_CASE_METHOD(SlowCluster, "direct writes into a cold thin image read their indirect blocks together", "[latency]") {
  constexpr std::uint64_t kDepth = 32;
  constexpr std::uint64_t kRounds = 8;
  constexpr std::uint64_t kSpacing = 2 * kMebibyte;
  const BlockNo image = add_file("image", 4096);
  for (std::uint64_t leaf = 1; leaf <= 3 * kDepth * kRounds; ++leaf)
    must(write(first(), image, leaf * kSpacing, "x"));
  const AlignedBuffer page(4096);
  const auto guest = [&](std::uint64_t slot, std::uint64_t block) -> Task<void> {
    for (std::uint64_t round = 0; round < kRounds; ++round) {
      // A guest's requests do not arrive all at once.
      co_await executor.sleep_for(random.between(1, 500) * 1us);
      const std::uint64_t offset = (3 * ((round * kDepth) + slot) * kSpacing) + (block * page.size());
      const auto written = co_await first().files.write(image, offset, page.span(), {.flags = O_DIRECT});
      CHECK(written.has_value());
    }
  };
  const auto fill = [&](std::uint64_t block) {
    std::vector<Task<void>> slots;
    slots.reserve(kDepth);
    for (std::uint64_t slot = 0; slot < kDepth; ++slot)
      slots.push_back(guest(slot, block));
    return trips([&] { together(std::move(slots)); });
  };
  // The bitmaps stay cached, and the other node's write takes the indirect blocks with the glock.
  fill(1);
  must(find(second(), root(), "image"));
  must(write(second(), image, 0, "y"));
  must(write(first(), image, 0, "z"));
  must(first().sync());
  CHECK(fill(2) <= 40);
  unmount_all();
  check_volume();
}

TEST_CASE_METHOD(SlowCluster, "a file that is overwritten again and again is not written each time", "[latency]") {
  constexpr std::size_t kSize = 12 * kMebibyte;
  const BlockNo file = add_file("matrix", kSize);
  must(first().sync());
  const std::string piece(65'536, 'y');
  const auto overwrite = [&] {
    for (std::size_t at = 0; at < kSize; at += piece.size())
      must(write(first(), file, at, piece));
  };
  for (int i = 0; i < 3; ++i)
    overwrite();
  pass(500ms);
  CHECK(nodes[0]->filesystem->data().dirty_bytes() == kSize);
  must(first().files.fsync(file, true));
  overwrite();
  pass(500ms);
  CHECK(nodes[0]->filesystem->data().dirty_bytes() < kSize / 2);
  unmount_all();
}

TEST_CASE_METHOD(SlowCluster, "a copy reads several MiB at a time", "[latency]") {
  const BlockNo from = add_file("from", 16 * kMebibyte);
  const BlockNo to = add_file("to", 0);
  must(first().sync());
  CHECK(trips([&] { CHECK(must(first().files.copy_range(from, 0, to, 0, 16 * kMebibyte)) == 16 * kMebibyte); }) <= 8);
}

TEST_CASE_METHOD(SlowCluster, "creates in turn cost one read and the four writes of a hand-over", "[latency]") {
  constexpr int kTurns = 20;
  int files = 0;
  const auto add = [&](Operations& node) { must(create(node, root(), std::to_string(files++), regular())); };
  trips_in_turns(4, add);
  CHECK(trips_in_turns(kTurns, add) < 11 * kTurns / 2);
}

TEST_CASE_METHOD(SlowCluster, "appends in turn read and write their data beside the metadata", "[latency]") {
  constexpr int kTurns = 20;
  const bool reopens = GENERATE(false, true);
  std::string expected(5000, 'x');
  const BlockNo file = add_file("log", expected.size());
  must(find(second(), root(), "log"));
  const auto append = [&](Operations& node) {
    if (reopens) must(node.files.open(must(find(node, root(), "log")), O_WRONLY | O_APPEND));
    const std::string line = fmt::format("line at {}\n", expected.size());
    must(write(node, file, 0, line, O_APPEND));
    expected += line;
    if (reopens) node.files.release(file, O_WRONLY | O_APPEND);
  };
  trips_in_turns(6, append);
  CHECK(trips_in_turns(kTurns, append) < 11 * kTurns / 2);
  CHECK(must(read_all(first(), file)) == expected);
}

TEST_CASE_METHOD(SlowCluster, "an append never uses an outdated copy of the last block", "[latency]") {
  std::string expected(5000, 'x');
  const BlockNo file = add_file("log", expected.size());
  must(find(second(), root(), "log"));
  for (int step = 0; step < 3000; ++step) {
    Operations& node = (*this)[static_cast<std::uint32_t>(random.below(2))];
    const std::string bytes(random.between(1, 60), static_cast<char>('a' + (step % 26)));
    const std::size_t at = expected.size() - random.between(60, 200);
    AttributeChange resize;
    resize.size_bytes = at;
    switch (random.below(12)) {
      case 0:
        must(write(node, file, at, bytes, random.chance(1, 2) ? O_DIRECT : 0));
        expected.replace(at, bytes.size(), bytes);
        break;
      case 1:
        must(node.files.fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, bytes.size()));
        expected.replace(at, bytes.size(), bytes.size(), 0);
        break;
      case 2:
        must(node.attributes.set(file, resize, kRoot));
        expected.resize(at);
        break;
      case 3:
        REQUIRE(must(read_all(node, file)) == expected);
        break;
      case 4:
        must(node.files.fsync(file, false));
        break;
      default:
        must(write(node, file, 0, bytes, O_APPEND));
        expected += bytes;
    }
  }
  CHECK(must(read_all(first(), file)) == expected);
  unmount_all();
  check_volume();
}

/// The first node has a file open, and writes records that are not aligned to blocks.
struct RecordWriter : SlowCluster {
  void open(std::size_t bytes) {
    expected.assign(bytes, 'x');
    file = add_file("log", bytes);
    must(first().sync());
    must(first().files.open(file, O_RDWR));
    must(find(second(), root(), "log"));
    SimulatedDevice& device = nodes.front()->device;
    VolumeReader volume = must(VolumeReader::open(device));
    const std::uint64_t area = must(cluster::ClusterArea::find(volume)).offset_bytes();
    device.on_read = [area, noted = reads](std::uint64_t offset, std::uint64_t length) {
      const bool is_heartbeat = offset >= area && offset < area + cluster::kAreaBytes;
      if (!is_heartbeat) noted->push_back({.begin = offset, .end = offset + length});
    };
  }
  void put(Operations& node, std::size_t at, std::size_t length) {
    const std::string bytes(length, static_cast<char>('A' + (++records % 26)));
    REQUIRE(must(write(node, file, at, bytes)) == length);
    expected.resize(std::max(expected.size(), at + length));
    expected.replace(at, length, bytes);
  }
  /// The disk reads of a sequence of records from `at` on, with an fsync after each.
  std::uint64_t reads_of_commits(std::size_t at, std::size_t count, std::size_t length) {
    reads->clear();
    for (std::size_t i = 0; i < count; ++i) {
      put(first(), at + (i * length), length);
      must(first().files.fsync(file, true));
    }
    return reads->size();
  }
  void check_contents() { REQUIRE(must(read_all(second(), file)) == expected); }

  BlockNo file;
  std::string expected;
  unsigned records = 0;
  struct Read {
    std::uint64_t begin;
    std::uint64_t end;
  };
  /// Shared with the device, which outlives this member.
  std::shared_ptr<std::vector<Read>> reads = std::make_shared<std::vector<Read>>();
};

TEST_CASE_METHOD(RecordWriter, "an append after an fsync does not read the last block", "[latency]") {
  open(5000);
  // RocksDB preallocates its log.
  if (GENERATE(false, true)) must(first().files.fallocate(file, FALLOC_FL_KEEP_SIZE, 0, kMebibyte));
  reads_of_commits(expected.size(), 40, 150);
  CHECK(reads_of_commits(expected.size(), 400, 150) == 0);
  check_contents();
}

TEST_CASE_METHOD(RecordWriter, "records that overwrite a recycled log are read ahead", "[latency]") {
  constexpr std::size_t kSqliteFrame = 24 + 4096;
  open(4 * kMebibyte);
  CHECK(reads_of_commits(32, 1000, kSqliteFrame) <= 20);
  check_contents();
}

TEST_CASE_METHOD(RecordWriter, "overwrites with short gaps between them are read ahead", "[latency]") {
  // HDF5 overwrites a column of a matrix through a buffer of 64 KiB.
  constexpr std::size_t kSieve = 65'536;
  constexpr std::size_t kStride = 72'000;
  open(8 * kMebibyte);
  const auto reads_of_column = [&](std::size_t column) {
    reads->clear();
    for (std::size_t at = 2048 + (8 * column); at + kSieve < expected.size(); at += kStride)
      put(first(), at, kSieve);
    return reads->size();
  };
  CHECK(reads_of_column(0) <= 30);
  CHECK(reads_of_column(1) <= 30);
  check_contents();
}

TEST_CASE_METHOD(RecordWriter, "a header keeps its copy when its record follows after a gap", "[latency]") {
  open(kMebibyte);
  for (int commit = 0; commit < 50; ++commit) {
    put(first(), 0, 100);
    put(first(), 5000, 100);
    must(first().files.fsync(file, true));
  }
  CHECK(reads->size() <= 4);
  check_contents();
}

TEST_CASE_METHOD(RecordWriter, "a bad block ahead of a record does not fail its write", "[latency]") {
  open(kMebibyte);
  REQUIRE(reads_of_commits(0, 1, 3000) == 1);
  const std::uint64_t third_block = reads->front().begin + 8192;
  SimulatedDevice& device = nodes.front()->device;
  const std::uint64_t fault =
      device.add_fault({.operations = SimulatedFault::reads, .begin_bytes = third_block, .end_bytes = third_block + 1});
  put(first(), 3000, 3000);
  CHECK(std::ranges::any_of(*reads, [&](Read read) { return read.begin <= third_block && third_block < read.end; }));
  device.remove_fault(fault);
  check_contents();
}

TEST_CASE_METHOD(RecordWriter, "a record never brings back bytes that have changed", "[latency]") {
  open(200'000);
  for (std::size_t step = 0, next = 0; step < 3000; ++step) {
    Operations& other = random.chance(1, 4) ? second() : first();
    const std::size_t at = std::min<std::size_t>(next + random.below(20'000), expected.size());
    AttributeChange resize;
    resize.size_bytes = at;
    switch (random.below(30)) {
      case 0:
        put(other, at, random.between(1, 9000));
        break;
      case 1: {
        const AlignedBuffer zeros(4096);
        const std::size_t block = at / zeros.size() * zeros.size();
        must(other.files.write(file, block, zeros.span(), {.flags = O_DIRECT}));
        expected.replace(block, zeros.size(), zeros.size(), 0);
        break;
      }
      case 2:
        must(other.files.fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, 5000));
        std::ranges::fill(expected | std::views::drop(at) | std::views::take(5000), 0);
        break;
      case 3:
        must(other.attributes.set(file, resize, kRoot));
        expected.resize(at);
        if (random.chance(1, 2)) put(other, at + 60'000, 1);
        break;
      case 4:
        must(first().files.fsync(file, true));
        break;
      case 5:
        next = random.below(expected.size() + 1);
        break;
      case 6:
        check_contents();
        break;
      default: {
        const std::size_t length = random.between(1, 5000);
        put(first(), next, length);
        next = (next + length) % 200'000;
      }
    }
  }
  check_contents();
  first().files.release(file, O_RDWR);
  unmount_all();
  check_volume();
}

TEST_CASE_METHOD(SlowCluster, "a checkpoint's fsync is short if other processes use the file", "[latency]") {
  const bool is_shared = GENERATE(false, true);
  const BlockNo table = add_file("table", 16 * kMebibyte);
  must(first().sync());
  must(first().files.open(table, O_RDWR));
  if (is_shared) must(first().files.open(table, O_RDWR));
  SimulatedThrottle array{.iops = 500};
  nodes.front()->device.add_throttle(array);
  Duration fsync_took{};
  const auto checkpoint = [&]() -> Task<Result<>> {
    CancellationToken token(executor);
    token.set_thread(4711);
    const CancellationScope scope(token);
    const AlignedBuffer page(8192);
    CO_TRY_VOID(co_await first().files.fsync(table, false));
    for (std::uint64_t at = 0; at < 16 * kMebibyte; at += 4 * page.size())
      CO_TRY_VOID(co_await first().files.write(table, at, page.span(), {}));
    const Time began = clock.now();
    CO_TRY_VOID(co_await first().files.fsync(table, false));
    fsync_took = clock.now() - began;
    co_return Result<>{};
  };
  // 512 pages take the disk a second, whenever they are written.
  CHECK(trips([&] { must(checkpoint()); }) * kTrip / 1ms < 1200);
  CHECK((fsync_took < 200ms) == is_shared);
  unmount_all();
}

/// Both nodes use one array with a latency of 2 ms and 3,000 IOPS. The first one runs a guest with a thin image.
struct VmCluster : SlowCluster {
  VmCluster() {
    for (const auto& node : nodes) {
      node->device.set_latency({.least = 2ms, .most = 2ms});
      node->device.add_throttle(array);
    }
    AttributeChange resize;
    resize.size_bytes = std::uint64_t{8} << 30;
    must(first().attributes.set(image, resize, kRoot));
    must(first().files.open(image, O_RDWR));
    must(first().files.stamp(image));
  }
  Task<Result<std::size_t>> allocate() {
    return first().files.write(image, 65536 * ++allocations, page.span(), {.flags = O_DIRECT});
  }
  Task<void> run_guest() {
    while (!is_done) {
      co_await executor.sleep_for(50ms);
      const Time began = clock.now();
      const auto written = co_await allocate();
      CHECK(written.has_value());
      longest = std::max(longest, clock.now() - began);
    }
  }
  Task<void> upload(BlockNo file, std::uint64_t mebibytes) {
    const AlignedBuffer chunk(kMebibyte);
    for (std::uint64_t i = 0; i < mebibytes; ++i) {
      const auto written = co_await first().files.write(file, i * kMebibyte, chunk.span(), {});
      CHECK(written.has_value());
    }
  }
  Task<void> copy(BlockNo from, BlockNo to, std::uint64_t bytes) {
    for (std::uint64_t done = 0; done < bytes;)
      done += (co_await first().files.copy_range(from, done, to, done, bytes - done)).value();
  }
  /// Returns the time until the work is durable.
  Duration beside_guest(Task<void> work) {
    const auto finish = [&]() -> Task<void> {
      co_await std::move(work);
      const auto synced = co_await first().sync();
      CHECK(synced.has_value());
      is_done = true;
    };
    const Time began = clock.now();
    std::vector<Task<void>> tasks;
    tasks.push_back(run_guest());
    tasks.push_back(finish());
    together(std::move(tasks));
    return clock.now() - began;
  }

  SimulatedThrottle array{.iops = 3000};
  BlockNo image = add_file("image", 0);
  AlignedBuffer page{4096};
  std::uint64_t allocations = 0;
  bool is_done = false;
  Duration longest{};
};

TEST_CASE_METHOD(VmCluster, "a thin guest does not wait for an upload, which still saturates the disk", "[latency]") {
  const std::uint64_t mebibytes_per_second = GENERATE(20, 100);
  array.bytes_per_second = mebibytes_per_second * kMebibyte;
  CHECK(beside_guest(upload(add_file("iso", 0), 2 * mebibytes_per_second)) / 1ms < 2600);
  CHECK(longest / 1ms < 500);
}

TEST_CASE_METHOD(VmCluster, "a thin guest does not wait for a clone", "[latency]") {
  array.bytes_per_second = 20 * kMebibyte;
  const BlockNo from = add_file("template", 40 * kMebibyte);
  must(first().sync());
  beside_guest(copy(from, add_file("clone", 0), 40 * kMebibyte));
  CHECK(longest / 1ms < 500);
}

TEST_CASE_METHOD(VmCluster, "buffered data may lag again when the guest has ended", "[latency]") {
  array.bytes_per_second = 20 * kMebibyte;
  first().files.release(image, O_RDWR);
  std::vector<Task<void>> tasks;
  tasks.push_back(upload(add_file("iso", 0), 40));
  together(std::move(tasks));
  CHECK(nodes[0]->filesystem->data().dirty_bytes() > 20 * kMebibyte);
}

struct UpgradedVmCluster : VmCluster, HandoverUser {
  void set_paused(bool paused) override {
    if (paused && !paused_at) paused_at = clock.now();
  }
  std::string obstacle() override { return ""; }
  Result<> hand_over(std::optional<SavedNode> node) override {
    saved = *std::move(node);
    return {};
  }
  /// Returns the time from the first pause to the end of the guest's next write.
  Task<Result<Duration>> upgrade() {
    std::unique_ptr<MountedNode>& node = nodes[0];
    MountHints hints{.layout = co_await list_layout(*node->filesystem), .log = {}};
    CO_TRY_VOID(co_await hand_over_when_at_rest(*node->filesystem, node->node.get(), *this, 20s));
    hints.log = node->filesystem->journal()->position_if_empty().value();
    const KnownInodes known = node->filesystem->inodes().known(node->root());
    const std::shared_ptr<SimulatedDevice> nexus = node->way_to_disk;
    network.listening.insert(node->node->self().node);
    node.reset();
    node = std::make_unique<MountedNode>(MountedNode::World{executor, executor, disk, network, ends}, nexus);
    CO_TRY_VOID(co_await node->start("node-0", journals, base_options, random.split(), &saved, std::move(hints)));
    node->filesystem->inodes().remember(known);
    CO_TRY_VOID(co_await claim_inherited_glocks(*node->filesystem, saved));
    node->node->end_handover();
    CO_TRY_VOID(co_await allocate());
    CO_TRY_VOID(co_await first().files.fsync(image, true));
    co_return clock.now() - *paused_at;
  }
  Task<void> read_until_done() {
    AlignedBuffer block(4096);
    while (!is_done) {
      const auto read = co_await nodes[1]->devices.scheduled.read(0, block.span());
      CHECK(read.has_value());
    }
  }

  SavedNode saved;
  std::optional<Time> paused_at;
};

TEST_CASE_METHOD(UpgradedVmCluster, "an upgrade has few serial commands", "[latency]") {
  must(allocate());
  nodes[0]->device.set_latency({.least = 50ms, .most = 50ms});
  CHECK(must(upgrade()) / 50ms <= 26);
}

TEST_CASE_METHOD(UpgradedVmCluster, "a host that saturates the disk yields to an upgrade", "[latency]") {
  array.iops = GENERATE(3000, 1000);
  CAPTURE(array.iops);
  must(allocate());
  Scope load(executor);
  for (int i = 0; i < 256; ++i)
    load.spawn(read_until_done());
  pass(1s);
  CHECK(must(upgrade()) / 1ms < 2000);
  is_done = true;
  pass(1s);
}

}  // namespace
}  // namespace corral::test::latency
