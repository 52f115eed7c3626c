// Nodes that die, and nodes that lose touch with the disk: what was synced stays, the others go on, the volume is
// sound.

#include "fs/core/space/statfs_counters.h"
#include "test/support/environment.h"
#include "test/support/mounted_cluster.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::test;

namespace {

/// Files that a node has synced, with what is in them.
using Synced = std::map<std::string, std::string>;

/// Makes files in a directory that all share, every third of them synced, until the node's end.
Task<void> write_files(MountedCluster& cluster, std::uint32_t node, BlockNo top, int count, Synced& synced,
                       std::vector<std::string>& wrong) {
  Operations& operations = cluster[node];
  Random random(cluster.random.next());
  for (int i = 0; i < count; ++i) {
    const std::string name = fmt::format("n{}-{}", node, i);
    const std::string text(random.between(1, 40'000), static_cast<char>('a' + i % 26));
    auto file = co_await create(operations, top, name, regular());
    Result<> done = file ? Result<>{} : Result<>(std::unexpected(file.error()));
    if (done) {
      auto written = co_await write(operations, *file, 0, text);
      if (!written) done = std::unexpected(written.error());
    }
    if (done && i % 3 == 0) {
      done = co_await operations.files.fsync(*file, false);
      if (done) synced[name] = text;
    }
    if (!done) {
      wrong.push_back(fmt::format("{}: {}", name, done.error().describe()));
      co_return;
    }
    operations.inodes.forget(*file, 1);
  }
}

std::vector<Task<void>> tasks_of(Task<void> task) {
  std::vector<Task<void>> tasks;
  tasks.push_back(std::move(task));
  return tasks;
}

Task<int> joined(Scope& scope) {
  co_await scope.join();
  co_return 0;
}

void check_synced(MountedCluster& cluster, std::uint32_t reader, const Synced& synced) {
  const BlockNo top = cluster.must(find(cluster[reader], cluster.root(), "shared"));
  for (const auto& [name, text] : synced) {
    INFO(name);
    const BlockNo file = cluster.must(find(cluster[reader], top, name));
    CHECK((cluster.must(read_all(cluster[reader], file)) == text));
    cluster[reader].inodes.forget(file, 1);
  }
}

/// The nodes in `victims` die one after the other, each at a random moment, while all work; then they come back.
void deaths(std::uint64_t seed, std::vector<std::uint32_t> victims) {
  INFO("CORRAL_SEED=" << seed);
  constexpr std::uint32_t kNodes = 4;
  MountedCluster cluster(kNodes, seed);
  const BlockNo top = cluster.must(create(cluster[0], cluster.root(), "shared", directory()));
  for (std::uint32_t node = 1; node < kNodes; ++node)
    cluster.must(find(cluster[node], cluster.root(), "shared"));
  std::vector<Synced> synced(kNodes);
  std::vector<std::string> wrong;
  {
    std::vector<std::unique_ptr<Scope>> work;
    for (std::uint32_t node = 0; node < kNodes; ++node) {
      work.push_back(std::make_unique<Scope>(cluster.executor));
      work.back()->spawn(write_files(cluster, node, top, 60, synced[node], wrong));
    }
    for (std::uint32_t victim : victims) {
      // The second one may die while the first is being recovered.
      cluster.pass(std::chrono::milliseconds(cluster.random.between(10, 9000)));
      work[victim].reset();
      cluster.kill(victim);
    }
    for (auto& scope : work)
      if (scope) cluster.run(joined(*scope));
  }
  for (const std::string& line : wrong)
    UNSCOPED_INFO(line);
  CHECK(wrong.empty());
  cluster.wait_until_recovered();
  for (std::uint32_t victim : victims)
    cluster.mount(victim);
  for (const Synced& files : synced) {
    check_synced(cluster, victims.front(), files);
    check_synced(cluster, (victims.front() + 1) % kNodes, files);
  }
  cluster.unmount_all();
  cluster.check_volume();
}

}  // namespace

TEST_CASE("a node dies, whichever it is, and comes back", "[coherence]") {
  const std::uint64_t seed = run_seed();
  for (std::uint32_t victim = 0; victim < test::sweep_rounds(4); ++victim)
    deaths(seed + victim, {victim});
}

TEST_CASE("two nodes die, the leader first", "[coherence]") {
  const std::uint64_t seed = run_seed();
  deaths(seed, {0, 1});
  deaths(seed + 1, {0, 3});
  deaths(seed + 2, {2, 0});
}

namespace {

/// Runs until one of the nodes has logged a line with these words, and gives that node; none if no node does.
std::optional<std::uint32_t> run_until_said(MountedCluster& cluster, const std::string& words) {
  const auto find_node = [&]() -> std::optional<std::uint32_t> {
    for (std::uint32_t node = 0; node < cluster.nodes.size(); ++node) {
      if (cluster.nodes[node] == nullptr) continue;
      const auto& lines = cluster.nodes[node]->log.lines;
      if (std::ranges::any_of(lines, [&](const std::string& line) { return line.contains(words); })) return node;
    }
    return std::nullopt;
  };
  const Time deadline = cluster.clock.now() + 60s;
  cluster.clock.run_until(cluster.executor, [&] { return find_node() || cluster.clock.now() > deadline; });
  return find_node();
}

}  // namespace

TEST_CASE("a node that recovers a dead node dies as well, at every step of it, and another does it", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  for (const char* step :
       {"membership fencing", "\"event\":\"fenced\"", "closing connection to node", "Trying to acquire journal lock",
        "its journal may be replayed", "Looking at journal", "Replaying journal", "recovered node"}) {
    INFO("it dies at: " << step);
    MountedCluster cluster(4, seed);
    for (const auto& node : cluster.nodes)
      node->log.lines.clear();
    const BlockNo top = cluster.must(create(cluster[3], cluster.root(), "shared", directory()));
    Synced synced;
    std::vector<std::string> wrong;
    cluster.together(tasks_of(write_files(cluster, 3, top, 20, synced, wrong)));
    CHECK(wrong.empty());
    cluster.kill(3);
    const std::optional<std::uint32_t> recovering = run_until_said(cluster, step);
    REQUIRE(recovering);
    cluster.kill(*recovering);
    cluster.wait_until_recovered();
    check_synced(cluster, *recovering == 0 ? 1 : 0, synced);
    cluster.mount(3);
    cluster.mount(*recovering);
    cluster.unmount_all();
    cluster.check_volume();
  }
}

namespace {

Task<void> begin(MountedNode& node, Random random) {
  static_cast<void>(co_await node.start("node-2", 3, {}, random));
}
Task<void> end(MountedNode& node) {
  static_cast<void>(co_await node.stop());
}

}  // namespace

TEST_CASE("a node dies while it mounts, or unmounts, and the others go on", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  const BlockNo top = cluster.must(create(cluster[0], cluster.root(), "shared", directory()));
  for (int round = 0; round < 24; ++round) {
    const bool leaves = round % 2 != 0;
    INFO("round " << round);
    Synced synced;
    std::vector<std::string> wrong;
    if (leaves) {
      cluster.must(find(cluster[2], cluster.root(), "shared"));
      cluster.together(tasks_of(write_files(cluster, 2, top, 4, synced, wrong)));
    } else {
      cluster.unmount(2);
      cluster.nodes[2] = std::make_unique<MountedNode>(
          MountedNode::World{cluster.executor, cluster.executor, cluster.disk, cluster.network, cluster.ends},
          cluster.random.next(), SimulatedDeviceOptions::realistic());
    }
    {
      Scope scope(cluster.executor);
      scope.spawn(leaves ? end(*cluster.nodes[2]) : begin(*cluster.nodes[2], cluster.random.split()));
      cluster.pass(std::chrono::milliseconds(cluster.random.between(1, leaves ? 700 : 2500)));
    }
    cluster.kill(2);
    cluster.wait_until_recovered();
    const auto file = cluster.must(create(cluster[0], top, fmt::format("after {}", round), regular()));
    cluster.must(write(cluster[0], file, 0, "goes on"));
    cluster.mount(2);
    CHECK(wrong.empty());
    check_synced(cluster, 1, synced);
    // What was not synced may be there or not.
    for (int i = 0; i < 4; ++i) [[maybe_unused]]
      const auto unlinked = cluster.run(cluster[1].names.unlink(top, fmt::format("n2-{}", i)));
  }
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("all nodes die at once, and what was synced is there for the next", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  const BlockNo top = cluster.must(create(cluster[0], cluster.root(), "shared", directory()));
  for (std::uint32_t node = 1; node < 3; ++node)
    cluster.must(find(cluster[node], cluster.root(), "shared"));
  std::vector<Synced> synced(3);
  std::vector<std::string> wrong;
  {
    Scope work(cluster.executor);
    for (std::uint32_t node = 0; node < 3; ++node)
      work.spawn(write_files(cluster, node, top, 1000, synced[node], wrong));
    cluster.pass(std::chrono::milliseconds(cluster.random.between(50, 2000)));
  }
  for (std::uint32_t node = 0; node < 3; ++node)
    cluster.kill(node);
  for (std::uint32_t node = 0; node < 3; ++node)
    cluster.mount(node);
  for (std::uint32_t node = 0; node < 3; ++node)
    check_synced(cluster, node, synced[(node + 1) % 3]);
  cluster.unmount_all();
  cluster.check_volume();
}

namespace {

/// Each node has counts of its own that are not in the file statfs, and `last` has just changed that file: it stands in
/// the journal of `last` and is not in its place yet.
void count_on_each(MountedCluster& cluster, std::uint32_t last) {
  for (std::uint32_t node = 0; node < cluster.nodes.size(); ++node) {
    for (int i = 0; i < 5; ++i) {
      const BlockNo file =
          cluster.must(create(cluster[node], cluster.root(), fmt::format("n{}-{}", node, i), regular()));
      cluster.must(write(cluster[node], file, 0, std::string(100'000, 'x')));
    }
    cluster.must(cluster[node].sync());
  }
  Filesystem& filesystem = *cluster.nodes[last]->filesystem;
  cluster.must(filesystem.allocator().statfs().sync());
  cluster.must(filesystem.journal()->flush());
}

}  // namespace

TEST_CASE("the totals are right after all nodes have died, whichever changed them last", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  for (std::uint32_t last = 0; last < 3; ++last) {
    INFO("changed last by node " << last);
    MountedCluster cluster(3, seed + last);
    count_on_each(cluster, last);
    for (std::uint32_t node = 0; node < 3; ++node)
      cluster.kill(node);
    cluster.mount(1);
    cluster.unmount_all();
    cluster.check_volume();
  }
}

TEST_CASE("the totals are right after two of three nodes have died, whichever changed them last", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  for (std::uint32_t last = 0; last < 2; ++last) {
    INFO("changed last by node " << last);
    MountedCluster cluster(3, seed + last);
    count_on_each(cluster, last);
    cluster.kill(0);
    cluster.kill(1);
    cluster.wait_until_recovered();
    cluster.unmount_all();
    cluster.check_volume();
  }
}

TEST_CASE("the totals are right when the last node leaves at any moment after another's death", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  Random random(seed);
  for (std::uint32_t i = 0; i < test::sweep_rounds(20); ++i) {
    // Before, while and after the one that is left finds out and recovers it.
    const auto moment = std::chrono::milliseconds(random.below(400));
    INFO("after " << moment.count() << " ms");
    MountedCluster cluster(2, seed + i);
    const std::uint32_t victim = i % 2;
    const BlockNo file = cluster.must(create(cluster[victim], cluster.root(), "file", regular()));
    cluster.must(write(cluster[victim], file, 0, std::string(100'000, 'x')));
    cluster.must(cluster[victim].files.fsync(file, false));
    cluster.kill(victim);
    cluster.pass(moment);
    cluster.unmount_all();
    cluster.check_volume();
  }
}

TEST_CASE("a node that was to look for inodes without a name dies as well, and the next one does", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  const auto left_open = [](MountedCluster& cluster) {
    const BlockNo file = cluster.must(create(cluster[0], cluster.root(), "file", regular()));
    cluster.must(write(cluster[0], file, 0, std::string(100'000, 'x')));
    cluster.must(cluster[0].files.open(file, O_RDWR));
    cluster.must(cluster[0].names.unlink(cluster.root(), "file"));
    cluster.must(cluster[0].sync());
  };
  SECTION("all die at once, and the first one that mounts as well") {
    MountedCluster cluster(2, seed);
    left_open(cluster);
    cluster.kill(0);
    cluster.kill(1);
    // Its mount has replayed the journals, and nothing else was written since.
    cluster.mount(0);
    cluster.kill(0);
    cluster.mount(1);
    cluster.unmount_all();
    cluster.check_volume();
  }
  SECTION("one dies, and the one that has replayed its journal") {
    MountedCluster cluster(2, seed);
    left_open(cluster);
    cluster.must(cluster[1].sync());
    cluster.kill(0);
    cluster.wait_until_recovered();
    cluster.kill(1);
    cluster.mount(1);
    cluster.unmount_all();
    cluster.check_volume();
  }
  SECTION("one dies, and the one that replays its journal has unmounted meanwhile and only leaves") {
    MountedCluster cluster(2, seed);
    left_open(cluster);
    cluster.must(cluster[1].sync());
    cluster.kill(0);
    cluster.unmount(1);
    cluster.mount(1);
    cluster.unmount_all();
    cluster.check_volume();
  }
}

TEST_CASE("what a fenced node had sent arrives after all others have unmounted, and changes nothing", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  const BlockNo file = cluster.must(create(cluster[2], cluster.root(), "file", regular()));
  cluster.must(write(cluster[2], file, 0, std::string(100'000, 'x')));
  SimulatedDevice& device = cluster.nodes[2]->device;
  const std::uint64_t fault = device.add_fault({.effect = SimulatedFault::Effect::stuck});
  const auto recovered = [&cluster] {
    return std::ranges::all_of(cluster.nodes, [&](const auto& node) {
      return node == cluster.nodes[2] || (node->node->unrecovered().empty() && node->node->lock_manager().running() &&
                                          node->node->lock_manager().view().members.size() == 2);
    });
  };
  const Time deadline = cluster.clock.now() + 600s;
  cluster.clock.run_until(cluster.executor, [&] { return recovered() || cluster.clock.now() > deadline; });
  REQUIRE(recovered());
  cluster.unmount(0);
  cluster.unmount(1);
  const DiskImage unmounted = cluster.disk.contents();
  device.remove_fault(fault);
  cluster.pass(60s);
  CHECK((cluster.disk.contents() == unmounted));
  // It comes back: its old life has ended, and so may the reservation.
  cluster.kill(2);
  cluster.mount(2);
  cluster.unmount(2);
  CHECK(cluster.disk.reservations().reservation().type == ReservationType::none);
  CHECK(cluster.disk.reservations().keys().keys.empty());
  cluster.check_volume();
}

TEST_CASE("a node that does not reach the disk answers nothing from memory, and is fenced", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  const BlockNo file = cluster.must(create(cluster[1], cluster.root(), "file", regular()));
  cluster.must(write(cluster[1], file, 0, "old"));
  cluster.must(find(cluster[0], cluster.root(), "file"));
  // Everything is in node 1's memory.
  CHECK(cluster.must(read_all(cluster[1], file)) == "old");
  SimulatedDevice& device = cluster.nodes[1]->device;
  const std::uint64_t fault = device.add_fault({.effect = SimulatedFault::Effect::stuck});
  cluster.pass(4s);
  std::optional<Result<Attributes>> answer;
  Scope scope(cluster.executor);
  auto ask = [](MountedCluster& in, BlockNo inode, std::optional<Result<Attributes>>& out) -> Task<void> {
    out = co_await in[1].attributes.get(inode);
  };
  scope.spawn(ask(cluster, file, answer));
  // The others wait for its lock until it is fenced.
  cluster.must(write(cluster[0], file, 0, "newer"));
  CHECK_FALSE(answer.has_value());
  device.remove_fault(fault);
  cluster.pass(5s);
  REQUIRE(answer.has_value());
  CHECK((!*answer && answer->error().code() == EIO));
  CHECK(cluster.run(cluster[1].attributes.get(file)).error().code() == EIO);
  CHECK(cluster.must(read_all(cluster[2], cluster.must(find(cluster[2], cluster.root(), "file")))) == "newer");
  cluster.kill(1);
  cluster.mount(1);
  CHECK(cluster.must(read_all(cluster[1], cluster.must(find(cluster[1], cluster.root(), "file")))) == "newer");
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a node that cannot write what it has when it unmounts has died for the others", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(2, seed);
  const BlockNo file = cluster.must(create(cluster[1], cluster.root(), "file", regular()));
  cluster.must(cluster[1].files.fsync(file, false));
  cluster.must(write(cluster[1], file, 0, std::string(20'000, 'a')));
  cluster.nodes[1]->device.add_fault({.operations = SimulatedFault::writes});
  CHECK_FALSE(cluster.run(cluster.nodes[1]->stop()).has_value());
  // Its locks are not given back: what they protect is in its journal, to be replayed before a node goes on with it.
  CHECK(cluster.nodes[1]->node->end_reason().has_value());
  const BlockNo found = cluster.must(find(cluster[0], cluster.root(), "file"));
  cluster.must(write(cluster[0], found, 0, "new"));
  CHECK(cluster.nodes[0]->node->membership()->core().view().members.size() == 1);
  cluster.kill(1);
  cluster.mount(1);
  CHECK(cluster.must(read_all(cluster[1], cluster.must(find(cluster[1], cluster.root(), "file")))) == "new");
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("what a lost or a leaving node has under way on the disk keeps its memory", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  for (int round = 0; round < 8; ++round) {
    // A node that the others do not hear is fenced while its disk goes on as ever.
    const NodeId victim = cluster.nodes[1]->node->self().node;
    for (std::uint32_t other : {0u, 2u}) {
      cluster.network.cut(victim, cluster.nodes[other]->node->self().node);
      cluster.network.cut(cluster.nodes[other]->node->self().node, victim);
    }
    cluster.wait_until_lost(1);
    cluster.pass(1s);
    CHECK(cluster.nodes[1]->device.counters().abandoned == 0);
    cluster.network.heal_all();
    cluster.rejoin(1);
    cluster.must(cluster.nodes[2]->stop());
    cluster.pass(1s);
    CHECK(cluster.nodes[2]->device.counters().abandoned == 0);
    cluster.kill(2);
    cluster.mount(2);
  }
  cluster.unmount_all();
  cluster.check_volume();
}

namespace {

/// What the kernel of a node knows: a file's number and generation.
struct KnownFile {
  BlockNo inode;
  std::uint64_t generation;
};

Task<Result<KnownFile>> make_known(Operations& operations, BlockNo top, std::string name) {
  CO_TRY(Entry entry, co_await operations.names.create(top, std::move(name), regular(), kRoot));
  co_return KnownFile{entry.attributes.inode, entry.attributes.generation};
}

void fenced_and_back(std::uint64_t seed, std::uint32_t victim) {
  INFO("CORRAL_SEED=" << seed << " victim " << victim);
  constexpr std::uint32_t kNodes = 3;
  constexpr int kFiles = 30;
  const std::uint32_t other = (victim + 1) % kNodes;
  MountedCluster cluster(kNodes, seed);
  const BlockNo top = cluster.must(create(cluster[victim], cluster.root(), "shared", directory()));
  for (std::uint32_t node = 0; node < kNodes; ++node)
    if (node != victim) cluster.must(find(cluster[node], cluster.root(), "shared"));
  std::vector<KnownFile> known;
  known.reserve(kFiles);
  for (int i = 0; i < kFiles; ++i)
    known.push_back(cluster.must(make_known(cluster[victim], top, fmt::format("known{}", i))));
  cluster.must(cluster[victim].sync());

  std::vector<Synced> synced(kNodes);
  std::vector<std::string> wrong;
  Scope work(cluster.executor);
  for (std::uint32_t node = 0; node < kNodes; ++node)
    if (node != victim) work.spawn(write_files(cluster, node, top, 60, synced[node], wrong));
  SimulatedDevice& device = cluster.nodes[victim]->device;
  const std::uint64_t fault = device.add_fault({.effect = SimulatedFault::Effect::stuck});
  // Waits for the victim's locks, that is, for its end. Then the blocks of those that are removed are used anew.
  for (int i = 0; i < kFiles; ++i) {
    const std::string name = fmt::format("known{}", i);
    if (i % 3 == 0) cluster.must(cluster[other].names.unlink(top, name));
    if (i % 3 == 1)
      cluster.must(cluster[other].names.rename(top, name, top, fmt::format("moved{}", i), RenameMode::replace));
  }
  for (int i = 0; i < kFiles; ++i)
    cluster.must(create(cluster[other], top, fmt::format("anew{}", i), i % 2 == 0 ? regular() : directory()));
  device.remove_fault(fault);
  cluster.wait_until_lost(victim);
  CHECK(cluster.run(cluster[victim].attributes.get(known[1].inode)).error().code() == EIO);
  cluster.rejoin(victim);
  for (int i = 0; i < kFiles; ++i) {
    const KnownFile& file = known[static_cast<std::size_t>(i)];
    INFO("known" << i);
    auto found = cluster.run(cluster[victim].attributes.get(file.inode));
    if (i % 3 == 0)
      CHECK((!found && found.error().code() == ESTALE));
    else
      CHECK((found && found->generation == file.generation && found->nlink == 1));
    if (i % 3 == 2) cluster.must(write(cluster[victim], file.inode, 0, "again"));
  }
  // The names as they are now, at numbers that the kernel has had for something else.
  for (int i = 0; i < kFiles; ++i)
    cluster.must(find(cluster[victim], top, fmt::format("anew{}", i)));
  for (const KnownFile& file : known)
    cluster[victim].inodes.forget(file.inode, 1);
  cluster.run(joined(work));
  for (const std::string& line : wrong)
    UNSCOPED_INFO(line);
  CHECK(wrong.empty());
  for (const Synced& files : synced)
    check_synced(cluster, victim, files);
  cluster.unmount_all();
  cluster.check_volume();
}

}  // namespace

TEST_CASE("a fenced node comes back as a new incarnation, and finds again what its kernel knows", "[coherence]") {
  const std::uint64_t seed = run_seed();
  for (std::uint32_t victim = 0; victim < 3; ++victim)
    fenced_and_back(seed + victim, victim);
}

TEST_CASE("a slot that cannot be written is written later, and the log says why", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  SimulatedFault once{.operations = SimulatedFault::writes, .times = 1};
  // Of the dead node's slot: only the node that frees it writes there.
  const VolumeReader volume = cluster.must(VolumeReader::open(cluster.nodes[0]->device));
  const cluster::ClusterArea area = cluster.must(cluster::ClusterArea::find(volume));
  const std::uint64_t slot = cluster::kFirstSlotRecord + cluster.nodes[2]->node->self().node.value;
  once.begin_bytes = area.offset_bytes() + slot * cluster::kRecordBytes;
  once.end_bytes = once.begin_bytes + cluster::kRecordBytes;
  cluster.nodes[0]->device.add_fault(once);
  cluster.nodes[1]->device.add_fault(once);
  cluster.kill(2);
  cluster.wait_until_recovered();
  const auto says = [&cluster](std::uint32_t node, std::string_view words) {
    return cluster.nodes[node]->log.says(words);
  };
  CHECK((says(0, "membership cannot free the slot of node") || says(1, "membership cannot free the slot of node")));
  // A joiner's first write there is its claim.
  cluster.mount(2, [&once](MountedNode& node) { node.device.add_fault(once); });
  CHECK(says(2, "membership cannot claim a slot: "));
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a node that reaches no other any more leaves all the same", "[coherence]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  MountedNode& leaver = *cluster.nodes[1];
  auto leave = [](MountedNode& node) -> Task<Result<>> {
    co_await node.node->take_filesystem_away();
    CO_TRY_VOID(co_await node.filesystem->unmount());
    node.filesystem.reset();
    node.device.add_fault({.effect = SimulatedFault::Effect::stuck});
    co_await node.node->leave();
    co_return Result<>{};
  };
  cluster.must(leave(leaver));
  CHECK(leaver.log.says("no node acknowledged this node's departure: leaving unannounced"));
  cluster.kill(1);
  cluster.wait_until_recovered();
  cluster.unmount_all();
  cluster.check_volume();
}

namespace {

/// A cluster whose nodes are fenced by hand, as an administrator sees it on the disk.
class ByHand {
 public:
  ByHand(std::uint32_t nodes, std::uint64_t seed)
      : cluster(0, seed, shared_volume(nodes + 1)),
        device_(cluster.executor, cluster.disk, seed, SimulatedDeviceOptions::realistic(), &cluster.executor) {
    cluster.journals = nodes + 1;
    cluster::ClusterArea area = find_area();
    cluster::Header header = cluster.must(area.read_header());
    header.settings.fence = cluster::FencePolicy::manual;
    cluster.must(area.write_header(header));
    for (std::uint32_t node = 0; node < nodes; ++node)
      cluster.mount(node);
  }
  cluster::ClusterArea find_area() {
    const VolumeReader volume = cluster.must(VolumeReader::open(device_));
    return cluster.must(cluster::ClusterArea::find(volume));
  }
  /// The administrator says, after a while, that the node is off.
  Task<void> acknowledge(cluster::ClusterArea area, NodeId node, Duration later) {
    co_await cluster.executor.sleep_for(later);
    const auto found = co_await area.read_slot(node);
    auto header = co_await area.read_header();
    header->acknowledged[node.value] = {found->slot->incarnation, found->slot->heartbeat};
    acknowledged = (co_await area.write_header(*header)).has_value();
  }
  /// How long it took.
  Duration unmount(std::uint32_t node) {
    const Time begun = cluster.clock.now();
    cluster.unmount(node);
    return cluster.clock.now() - begun;
  }

  MountedCluster cluster;
  bool acknowledged = false;

 private:
  SimulatedDevice device_;
};

Task<void> read_it(Operations& operations, BlockNo file, bool& done) {
  done = (co_await read_all(operations, file)).has_value();
}

/// One node dies, and while an operator is waited for the others unmount in this order.
void unmount_beside_dead(std::uint64_t seed, std::uint32_t dead, std::vector<std::uint32_t> order) {
  INFO("CORRAL_SEED=" << seed << ", node " << dead << " dies");
  ByHand by_hand(3, seed);
  MountedCluster& cluster = by_hand.cluster;
  std::vector<BlockNo> files;
  for (std::uint32_t node = 0; node < 3; ++node) {
    files.push_back(cluster.must(create(cluster[node], cluster.root(), fmt::format("of-{}", node), regular())));
    cluster.must(write(cluster[node], files.back(), 0, std::string(50'000, static_cast<char>('a' + node))));
    // Open without a name, so to be freed at unmount, or by another node.
    const BlockNo nameless = cluster.must(create(cluster[node], cluster.root(), "nameless", regular()));
    cluster.must(write(cluster[node], nameless, 0, std::string(50'000, 'x')));
    cluster.must(cluster[node].files.open(nameless, O_RDWR));
    cluster.must(cluster[node].names.unlink(cluster.root(), "nameless"));
  }
  // The last one to unmount knows the dead node's file, which that one changes once more.
  const std::string text(50'000, static_cast<char>('a' + dead));
  CHECK((cluster.must(find(cluster[order.back()], cluster.root(), fmt::format("of-{}", dead))) == files[dead]));
  cluster.must(write(cluster[dead], files[dead], 0, text));
  cluster.must(cluster[dead].files.fsync(files[dead], false));
  const NodeId slot = cluster.nodes[dead]->node->self().node;
  cluster.kill(dead);
  cluster.pass(std::chrono::milliseconds(cluster.random.between(0, 20'000)));
  CHECK(by_hand.unmount(order.front()) < 40s);
  {
    // No node gets what the dead node had locked.
    bool read = false;
    Scope reading(cluster.executor);
    reading.spawn(read_it(cluster[order.back()], files[dead], read));
    cluster.pass(30s);
    CHECK_FALSE(read);
  }
  CHECK(by_hand.unmount(order.back()) < 40s);
  Scope administrator(cluster.executor);
  administrator.spawn(by_hand.acknowledge(by_hand.find_area(), slot, 60s));
  cluster.mount(3);
  CHECK(by_hand.acknowledged);
  CHECK(cluster.nodes[3]->log.says("waiting for an operator"));
  for (std::uint32_t node = 0; node < 3; ++node) {
    const BlockNo file = cluster.must(find(cluster[3], cluster.root(), fmt::format("of-{}", node)));
    CHECK((cluster.must(read_all(cluster[3], file)) == std::string(50'000, static_cast<char>('a' + node))));
    cluster[3].inodes.forget(file, 1);
  }
  cluster.unmount_all();
  cluster.check_volume();
}

}  // namespace

TEST_CASE("nodes unmount while an operator is waited for, and the next mount recovers the dead one", "[coherence]") {
  const std::uint64_t seed = run_seed();
  unmount_beside_dead(seed, 2, {0, 1});
  unmount_beside_dead(seed + 1, 2, {1, 0});
  unmount_beside_dead(seed + 2, 0, {1, 2});
  unmount_beside_dead(seed + 3, 1, {2, 0});
}
