// Snapshots of a simulated cluster: what they cost writers, and how they end. The simulator's scenario `snapshots`
// compares their contents under random faults.
#include <linux/falloc.h>

#include "fs/node/take_snapshot.h"
#include "fs/snapshot/record.h"
#include "test/support/mounted_cluster.h"
#include "test/support/simulated_store.h"

using namespace corral;
using namespace corral::test;
using namespace std::chrono_literals;
using snapshot::EndCause;
using snapshot::kChunkBytes;

namespace {

constexpr std::uint64_t kImageChunks = 128;

/// Node 1 has written an image, and node 0 serves the snapshot.
class SnapshotCluster : public MountedCluster {
 public:
  SnapshotCluster() : MountedCluster(3, 5, san_volume(3, 256)) {
    image = must(create((*this)[1], root(), "image", regular()));
    must(write((*this)[1], image, 0, std::string(kImageChunks * kChunkBytes, 'o')));
  }

  Result<std::unique_ptr<snapshot::Server>> serve(std::uint32_t node, std::uint64_t limit_bytes) {
    return snapshots(node).serve({.id = random.next() | 1,
                                  .store = std::make_unique<SimulatedStore>(executor, store),
                                  .limit_bytes = limit_bytes});
  }
  Result<> try_to_take(std::uint32_t node, std::unique_ptr<snapshot::Server>& into, std::uint64_t limit_bytes) {
    TRY(into, serve(node, limit_bytes));
    return run(take_snapshot(*into, nodes[node]->filesystem->freezer(), 10s));
  }
  void take(std::uint64_t limit_bytes = std::uint64_t{1} << 30) {
    server.reset();
    REQUIRE(try_to_take(0, server, limit_bytes));
    cut = disk.contents();
  }
  snapshot::Snapshots& snapshots(std::uint32_t node) { return nodes[node]->devices.snapshots; }

  /// Overwrites a block in every other chunk of the image, one by one. Returns how long that took.
  Duration overwrite(std::uint32_t node) {
    const Time began = clock.now();
    const BlockNo file = must(find((*this)[node], root(), "image"));
    for (std::uint64_t chunk = 0; chunk < kImageChunks; chunk += 2) {
      must(write((*this)[node], file, chunk * kChunkBytes, std::string(4096, 'n')));
      must((*this)[node].files.fsync(file, true));
    }
    return clock.now() - began;
  }

  /// The device's chunks that held only the image's data at the cut.
  std::vector<std::uint64_t> image_chunks() const {
    std::vector<std::uint64_t> found;
    std::vector<std::byte> bytes(kChunkBytes);
    for (std::uint64_t offset = 0; offset < cut.size_bytes(); offset += kChunkBytes) {
      cut.read(offset, bytes);
      if (bytes.front() == std::byte{'o'} && std::ranges::count(bytes, std::byte{'o'}) == kChunkBytes)
        found.push_back(offset);
    }
    REQUIRE(found.size() > kImageChunks / 2);
    return found;
  }
  /// Any read that succeeds must return the old data.
  std::size_t count_unreadable() {
    std::size_t failed = 0;
    AlignedBuffer bytes(kChunkBytes);
    for (const std::uint64_t offset : image_chunks()) {
      if (run(server->read(offset, bytes.span())))
        REQUIRE(std::ranges::count(bytes.span(), std::byte{'o'}) == kChunkBytes);
      else
        ++failed;
    }
    return failed;
  }
  void check_ended(EndCause cause) {
    CHECK(count_unreadable() == image_chunks().size());
    pass(2s);
    for (std::uint32_t node = 0; node < nodes.size(); ++node) {
      CHECK_FALSE(nodes[node]->lost);
      CHECK_FALSE(snapshots(node).is_following());
      CHECK(snapshots(node).latest().value().cause == cause);
    }
  }

  BlockNo image;
  DiskImage cut{0};
  std::shared_ptr<SimulatedStore::State> store = std::make_shared<SimulatedStore::State>();
  std::unique_ptr<snapshot::Server> server;
};

}  // namespace

TEST_CASE("a snapshot has unsynced writes, and outlasts overwrites, a trim, a death and a join", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  cluster.overwrite(2);
  cluster.kill(2);
  cluster.wait_until_recovered();
  cluster.mount(2);
  cluster.must(write(cluster[2], cluster.must(find(cluster[2], cluster.root(), "image")), kChunkBytes,
                     std::string(20 * kChunkBytes, 'j')));
  cluster.must(cluster[2].sync());
  cluster.must(cluster[1].files.fallocate(cluster.image, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0,
                                          kImageChunks * kChunkBytes));
  cluster.must(cluster[1].sync());
  CHECK(cluster.must(cluster.nodes[1]->filesystem->allocator().trim(0, ~std::uint64_t{0}, 0, {}, nullptr)) > 0);
  CHECK(cluster.count_unreadable() == 0);
}

TEST_CASE("new data costs a snapshot no space", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  const BlockNo file = cluster.must(create(cluster[2], cluster.root(), "new", regular()));
  cluster.must(write(cluster[2], file, 0, std::string(32 << 20, 'n')));
  cluster.must(cluster[2].sync());
  CHECK(cluster.store->chunks.size() * kChunkBytes < 2 << 20);
}

TEST_CASE("a server that is slow or hung costs writers at most 3 s, once", "[snapshot]") {
  SnapshotCluster cluster;
  const Duration usual = cluster.overwrite(1);
  cluster.must(write(cluster[1], cluster.image, 0, std::string(kImageChunks * kChunkBytes, 'o')));
  cluster.take();
  // Its heartbeats continue, so it stays a member.
  const Duration latency = GENERATE(as<Duration>(), 90ms, 200ms, 700ms, 4s);
  cluster.nodes[0]->device.set_latency({.least = latency, .most = latency});
  CHECK(cluster.overwrite(1) < usual + 3s);
  CHECK(cluster.overwrite(1) < 2 * usual);
  cluster.nodes[0]->device.set_latency({.least = 1ms, .most = 1ms});
  cluster.pass(10s);
  cluster.check_ended(EndCause::no_reply);
}

TEST_CASE("a server that hangs at any step of its cut costs writers at most 3 s", "[snapshot]") {
  const int microseconds = GENERATE(0, 300, 1000, 3000, 6000, 10'000, 15'000, 20'000, 30'000, 50'000, 100'000);
  CAPTURE(microseconds);
  SnapshotCluster cluster;
  cluster.overwrite(1);
  cluster.must(write(cluster[1], cluster.image, 0, std::string(kImageChunks * kChunkBytes, 'o')));
  // The server gets the glock of the statfs file, which the others then need in order to quiesce.
  for (const std::uint32_t node : {0, 1})
    cluster.must(create(cluster[node], cluster.root(), fmt::format("new{}", node), regular()));
  cluster.must(cluster[1].files.fsync(cluster.image, true));
  cluster.server = cluster.serve(0, 1 << 30).value();
  Freezer& freezer = cluster.nodes[1]->filesystem->freezer();
  std::optional<Result<>> taken;
  Scope taking(cluster.executor);
  taking.spawn([](SnapshotCluster& in, std::optional<Result<>>& out) -> Task<void> {
    out = co_await take_snapshot(*in.server, in.nodes[0]->filesystem->freezer(), 10s);
  }(cluster, taken));
  cluster.clock.run_until(cluster.executor, [&] { return freezer.is_pausing_for_peer() || taken; });
  REQUIRE_FALSE(taken);
  cluster.pass(microseconds * 1us);
  for (const std::uint32_t other : {1, 2})
    cluster.network.cut(NodeId(0), NodeId(other));

  const Time began = cluster.clock.now();
  for (std::uint64_t chunk = 0; chunk < 8; ++chunk) {
    cluster.must(write(cluster[1], cluster.image, chunk * kChunkBytes, std::string(4096, 'n')));
    cluster.must(cluster[1].files.fsync(cluster.image, true));
  }
  CHECK(cluster.clock.now() - began < 3s);
  cluster.network.heal_all();
  cluster.clock.run_until(cluster.executor, [&] { return taken.has_value(); });
  if (*taken) CHECK_FALSE(cluster.run(cluster.server->confirm()));
  cluster.server.reset();
  cluster.pass(5s);
  cluster.must(write(cluster[1], cluster.image, 0, std::string(kImageChunks * kChunkBytes, 'o')));
  cluster.take();
  cluster.overwrite(1);
  CHECK(cluster.count_unreadable() == 0);
}

TEST_CASE("a server with a backlog and a slow disk keeps no other node paused", "[snapshot]") {
  SnapshotCluster cluster;
  const BlockNo own = cluster.must(create(cluster[0], cluster.root(), "own", regular()));
  cluster.must(write(cluster[0], own, 0, std::string(8 << 20, 'b')));
  cluster.nodes[0]->device.set_latency({.least = 1s, .most = 1s});
  Duration paused{};
  Scope watching(cluster.executor);
  watching.spawn([](SnapshotCluster& in, Duration& out) -> Task<void> {
    for (;; co_await in.executor.sleep_for(1ms))
      if (in.nodes[1]->filesystem->freezer().is_pausing_for_peer()) out += 1ms;
  }(cluster, paused));
  cluster.take();
  CHECK(paused > 0ms);
  CHECK(paused < 500ms);
}

TEST_CASE("a slow or stalled array ends no snapshot", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  const Duration latency = GENERATE(as<Duration>(), 60ms, 3s);
  for (const auto& node : cluster.nodes)
    node->device.set_latency({.least = latency, .most = latency});
  cluster.must(write(cluster[1], cluster.image, 0, std::string(kImageChunks / 2 * kChunkBytes, 'n')));
  cluster.must(cluster[1].files.fsync(cluster.image, true));
  for (const auto& node : cluster.nodes)
    node->device.set_latency({.least = 1ms, .most = 1ms});
  CHECK(cluster.count_unreadable() == 0);
}

TEST_CASE("a store that is full or fails ends the snapshot, and no write", "[snapshot]") {
  SnapshotCluster cluster;
  const bool is_full = GENERATE(true, false);
  cluster.take(is_full ? 10 * kChunkBytes : 1 << 30);
  if (!is_full) cluster.store->write_error = EIO;
  CHECK(cluster.overwrite(1) < 1s);
  cluster.check_ended(is_full ? EndCause::store_full : EndCause::store_failed);
  cluster.store->write_error = 0;
  cluster.must(write(cluster[1], cluster.image, 0, std::string(kImageChunks * kChunkBytes, 'o')));
  cluster.take();
  cluster.overwrite(2);
  CHECK(cluster.count_unreadable() == 0);
}

TEST_CASE("a chunk that the store has lost is an error", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  cluster.overwrite(1);
  for (auto& [place, bytes] : cluster.store->chunks)
    bytes[100] = std::byte{};
  const std::size_t failed = cluster.count_unreadable();
  CHECK(failed > 0);
  CHECK(failed < cluster.image_chunks().size());
}

TEST_CASE("an unreadable sector costs a snapshot one chunk, and its writer nothing", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  const std::uint64_t bad = cluster.image_chunks()[9];
  cluster.nodes[0]->device.add_fault({.operations = SimulatedFault::reads, .begin_bytes = bad, .end_bytes = bad + 512});
  cluster.must(write(cluster[1], cluster.image, 0, std::string(kImageChunks * kChunkBytes, 'n')));
  cluster.must(cluster[1].sync());
  CHECK(cluster.count_unreadable() == 1);
}

TEST_CASE("ranges that the kernel writes directly give errors, unless they were saved before", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  const std::vector<std::uint64_t> chunks = cluster.image_chunks();
  const AlignedBuffer zeros(4096);
  cluster.must(cluster.snapshots(1).device().write(chunks[0], zeros.span(), WriteMode::cached));
  cluster.must(cluster.snapshots(1).exclude({{chunks[0], 4096}, {chunks[20], 4096}, {chunks[40] + 4096, 4096}}));
  for (const std::uint64_t offset : {chunks[0], chunks[20], chunks[40] + 4096})
    cluster.must(cluster.nodes[1]->device.write(offset, zeros.span(), WriteMode::cached));
  cluster.must(cluster.snapshots(1).device().write(chunks[40], zeros.span(), WriteMode::cached));
  CHECK(cluster.count_unreadable() == 2);
  AlignedBuffer neighbour(4096);
  cluster.must(cluster.server->read(chunks[40], neighbour.span()));
  CHECK(std::ranges::count(neighbour.span(), std::byte{'o'}) == 4096);
}

TEST_CASE("a snapshot is refused beside another one, during a freeze, and over foreign data", "[snapshot]") {
  SnapshotCluster cluster;
  std::unique_ptr<snapshot::Server> second;
  cluster.take();
  CHECK(cluster.try_to_take(1, second, 1 << 30).error().message().contains("node-0 has a snapshot already"));
  cluster.overwrite(1);
  CHECK(cluster.count_unreadable() == 0);
  cluster.server.reset();
  second.reset();

  cluster.must(cluster.nodes[2]->filesystem->freezer().freeze(10s));
  CHECK(cluster.try_to_take(1, second, 1 << 30).error().message().contains("frozen already"));
  second.reset();
  cluster.must(cluster.nodes[2]->filesystem->freezer().thaw());

  AlignedBuffer foreign(4096);
  foreign.data()[7] = std::byte{1};
  cluster.must(cluster.nodes[0]->device.write(snapshot::kRecordOffsetBytes, foreign.span(), WriteMode::cached));
  CHECK(cluster.try_to_take(1, second, 1 << 30).error().code() == EEXIST);
  cluster.overwrite(2);
}

TEST_CASE("the death of its server ends a snapshot, and the next one can be taken", "[snapshot]") {
  SnapshotCluster cluster;
  cluster.take();
  cluster.pass(2s);
  cluster.nodes[0]->links.drop(true);
  cluster.server.reset();
  cluster.kill(0);
  cluster.wait_until_recovered();
  cluster.pass(1s);
  CHECK(cluster.snapshots(1).latest().value().cause == EndCause::host_lost);
  CHECK_FALSE(cluster.snapshots(2).is_following());
  REQUIRE(cluster.try_to_take(2, cluster.server, 1 << 30));
  cluster.overwrite(1);
  CHECK(cluster.count_unreadable() == 0);
}
