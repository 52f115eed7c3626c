// A node that goes through the files of a directory does not wait for each, and takes no lock from others by a guess.
#include <vector>

#include "test/support/environment.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::test;

namespace {
constexpr int kListedFiles = 300;

std::string name(int number) {
  return fmt::format("file{}", number);
}

BlockNo fill_folder(MountedCluster& cluster, std::uint32_t node) {
  const BlockNo folder = cluster.must(create(cluster[node], cluster.root(), "folder", directory()));
  for (int i = 0; i < kListedFiles; ++i)
    cluster.must(create(cluster[node], folder, name(i), regular()));
  return folder;
}

void look_at(MountedCluster& cluster, std::uint32_t node, int files) {
  const BlockNo folder = cluster.must(find(cluster[node], cluster.root(), "folder"));
  for (int i = 0; i < files; ++i)
    cluster.must(find(cluster[node], folder, name(i)));
}

const GlockCounters& counters(MountedCluster& cluster, std::uint32_t node) {
  return cluster.nodes[node]->filesystem->glocks().counters();
}
}  // namespace

TEST_CASE("a process that looks at one file after the other does not wait for other nodes each time",
          "[inodes_ahead]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  fill_folder(cluster, 0);
  look_at(cluster, 1, kListedFiles);
  const std::uint64_t waits = counters(cluster, 2).waits;
  look_at(cluster, 2, kListedFiles);
  // It waits 9 times with each of 600 seeds.
  CHECK(counters(cluster, 2).waits <= waits + kListedFiles / 20);
  cluster.unmount_all();
  cluster.check_volume();
}

namespace {
constexpr int kFolders = 20;
constexpr int kFilesEach = 20;

std::vector<BlockNo> fill_folders(MountedCluster& cluster, std::uint32_t node) {
  std::vector<BlockNo> folders;
  for (int folder = 0; folder < kFolders; ++folder) {
    folders.push_back(
        cluster.must(create(cluster[node], cluster.root(), fmt::format("folder{}", folder), directory())));
    for (int i = 0; i < kFilesEach; ++i) {
      const BlockNo file = cluster.must(create(cluster[node], folders.back(), name(i), regular()));
      cluster.must(write(cluster[node], file, 0, name(i)));
    }
  }
  return folders;
}

/// As find(1) does: lists a folder, then looks at each name. Returns how long it took.
Duration walk(MountedCluster& cluster, std::uint32_t node) {
  const Time begun = cluster.clock.now();
  for (int number = 0; number < kFolders; ++number) {
    const BlockNo folder = cluster.must(find(cluster[node], cluster.root(), fmt::format("folder{}", number)));
    std::vector<std::string> names;
    const auto note = [&](std::string_view listed, const DirectoryEntry&, DirectoryCookie) {
      if (!listed.starts_with('.')) names.emplace_back(listed);
      return true;
    };
    cluster.must(cluster[node].names.list(folder, 0, note));
    REQUIRE(names.size() == kFilesEach);
    for (const std::string& listed : names) {
      const BlockNo file = cluster.must(find(cluster[node], folder, listed));
      CHECK(cluster.must(cluster[node].attributes.get(file)).size_bytes == listed.size());
      cluster[node].inodes.forget(file, 1);
    }
  }
  return cluster.clock.now() - begun;
}
}  // namespace

TEST_CASE("a node that walks through another one's folders gets their files by the hundred", "[inodes_ahead]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(2, seed);
  fill_folders(cluster, 0);
  const std::uint64_t commits = cluster.nodes[0]->filesystem->journal()->counters().flushes;
  const Duration first = walk(cluster, 1);
  // A message and its answer take 0.55 ms, and reading a dinode 0.09 ms: one by one it would be 260 ms at least.
  CHECK(first < 120ms);
  CHECK(cluster.nodes[0]->filesystem->journal()->counters().flushes - commits <= 30);
  // The kernel has forgotten the files, this node has not.
  const std::uint64_t promotes = counters(cluster, 1).promotes;
  CHECK(walk(cluster, 1) < 1ms);
  CHECK(counters(cluster, 1).promotes == promotes);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("locks under which nothing is cached are kept as far as memory goes", "[inodes_ahead]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(2, seed);
  fill_folders(cluster, 0);
  walk(cluster, 1);
  GlockTable& glocks = cluster.nodes[1]->filesystem->glocks();
  const std::size_t all = glocks.size();
  CHECK(all >= std::size_t{2} * kFolders * kFilesEach);
  const std::uint64_t bytes_each = glocks.memory_bytes() / all;
  CHECK(bytes_each > 500);
  constexpr std::size_t kRoomFor = 100;
  glocks.set_idle_limit_bytes(kRoomFor * bytes_each);
  cluster.nodes[1]->filesystem->volume().cache.drop_clean();
  cluster.pass(1s);
  CHECK(glocks.size() < kRoomFor + 100);
  walk(cluster, 1);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("other nodes give up nothing for a guess", "[inodes_ahead]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(2, seed);
  fill_folder(cluster, 0);
  const std::uint64_t callbacks = counters(cluster, 0).callbacks;
  look_at(cluster, 1, 10);
  // The root, the folder and each of ten files are wanted once, or once more where the word came late.
  constexpr std::uint64_t kMostCallbacks = 24;
  CHECK(counters(cluster, 0).callbacks - callbacks <= kMostCallbacks);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a node may leave while it still asks for what it would have needed next", "[inodes_ahead]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(2, seed);
  const BlockNo folder = fill_folder(cluster, 0);
  look_at(cluster, 1, 5);
  cluster.unmount(1);
  for (int i = 0; i < kListedFiles; ++i)
    cluster.must(cluster[0].names.unlink(folder, name(i)));
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a node that is cut off while it still asks can let go of the volume", "[inodes_ahead]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  MountedCluster cluster(3, seed);
  fill_folder(cluster, 0);
  look_at(cluster, 2, kListedFiles);
  look_at(cluster, 1, static_cast<int>(cluster.random.between(3, 60)));
  for (const std::uint32_t other : {0u, 2u}) {
    const NodeId here = cluster.nodes[1]->node->self().node;
    const NodeId there = cluster.nodes[other]->node->self().node;
    cluster.network.cut(here, there);
    cluster.network.cut(there, here);
  }
  // With an error if the others were faster.
  const Result<> unmounted = cluster.run(cluster.nodes[1]->stop());
  CHECK((unmounted || cluster.nodes[1]->lost));
  cluster.kill(1);
  cluster.wait_until_recovered();
  cluster.unmount_all();
  cluster.check_volume();
}
