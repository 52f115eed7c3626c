// A ZERO_RANGE past EOF, which qemu makes before the first write to each qcow2 cluster, from the system call on.
#include <fcntl.h>
#include <linux/falloc.h>

#include "fs/fuse/front.h"
#include "test/sim/kernel/model_control.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::sim;
using namespace corral::test;

namespace zero_range_test {
namespace {

constexpr std::uint64_t kCluster = 64 << 10;

MountOptions without_timed_commits() {
  MountOptions options;
  options.commit_interval = 1h;
  return options;
}

/// The first of two nodes serves a modelled kernel with onloss=wait, where a process has an empty image open.
struct Guest {
  explicit Guest(const KernelRules& rules, Pace helpers = {})
      : kernel(cluster.executor, trace, "a", cluster.random.split(), rules) {
    FrontSettings settings;
    settings.files_survive = true;
    settings.grants_leases = false;
    settings.notification_locks = !rules.skips_absent_names;
    front = std::make_unique<Front>(cluster.executor, kernel.connection.end(),
                                    std::make_unique<ModelControl>(kernel, helpers), node.filesystem.get(),
                                    VolumeFacts::of(*node.filesystem), settings, Logger(node.log));
    front->set_file_locks(node.node->file_locks());
    REQUIRE(front->connection().start().has_value());
    cluster.must(kernel.mount(thread));
    file = cluster.must(kernel.open(thread, O_RDWR | O_DIRECT));
  }
  Task<Result<>> zero(std::uint64_t index) {
    return kernel.fallocate(thread, file, FALLOC_FL_ZERO_RANGE, {index * kCluster, (index + 1) * kCluster});
  }
  Task<Result<>> stop() {
    CO_TRY_VOID(co_await kernel.close(thread, std::move(file)));
    co_await kernel.unmount();
    co_await front->connection().ended();
    CO_TRY_VOID(co_await node.stop());
    front->connection().finish();
    co_return Result<>{};
  }

  MountedCluster cluster{2, 1, shared_volume(2), without_timed_commits()};
  MountedNode& node = *cluster.nodes[0];
  BlockNo inode = cluster.must(create(cluster[0], cluster.root(), std::string(ModelKernel::kFileName), regular()));
  Trace trace{cluster.clock};
  ModelKernel kernel;
  std::unique_ptr<Front> front;
  Thread thread{kernel.threads, {}};
  FileRef file;
};

}  // namespace

TEST_CASE("a ZERO_RANGE past EOF zeroes its blocks once, and commits once", "[kernel][latency]") {
  constexpr std::uint64_t kCalls = 20;
  Guest guest(kKernelRules[GENERATE(1U, 3U)]);
  MountedCluster& cluster = guest.cluster;
  cluster.must(guest.zero(0));
  cluster.pass(2s);

  const Journal& journal = *guest.node.filesystem->volume().journal;
  const SimulatedDevice::Counters before = guest.node.device.counters();
  const std::uint64_t commits = journal.counters().flushes;
  for (std::uint64_t index = 1; index <= kCalls; ++index)
    cluster.must(guest.zero(index));
  // The file is stamped, so each call must be durable before its reply.
  CHECK(journal.counters().flushes - commits == kCalls);
  const SimulatedDevice::Counters& after = guest.node.device.counters();
  CHECK(after.flushes - before.flushes <= kCalls);
  // Each call writes the zeros, the log blocks and the log header.
  CHECK(after.writes + after.zeroings - before.writes - before.zeroings <= 3 * kCalls);
  CHECK(cluster.must(cluster[0].attributes.get(guest.inode)).blocks_512 * 512 > (kCalls + 1) * kCluster);
  CHECK(cluster.must(read_all(cluster[0], guest.inode)) == std::string((kCalls + 1) * kCluster, 0));
  cluster.must(guest.stop());
}

// The kernel zeroes its cached bytes after the reply, so the file must have zeros there too.
TEST_CASE("a ZERO_RANGE past EOF zeroes again what another node wrote before the reply", "[kernel]") {
  // The helper thread that raises i_size stalls, and the other node gets the data glock meanwhile.
  Guest guest(kKernelRules[1], {.stalls_per_mille = 1000});
  MountedCluster& cluster = guest.cluster;
  cluster.must(guest.zero(0));
  REQUIRE(cluster.must(find(cluster[1], cluster.root(), std::string(ModelKernel::kFileName))) == guest.inode);
  bool has_replied = false;
  const auto zeroing = [&]() -> Task<void> {
    const auto zeroed = co_await guest.zero(1);
    CHECK(zeroed.has_value());
    has_replied = true;
  };
  const auto writing = [&]() -> Task<void> {
    // The first disk request shows that the call has the data glock.
    while (guest.node.device.in_flight() == 0)
      co_await cluster.executor.sleep_for(1us);
    const GlockRef data = cluster.nodes[1]->filesystem->glocks().get(GlockType::data, guest.inode.value);
    const Result<GlockHolder> holder = co_await data->acquire(GlockMode::exclusive);
    CHECK(holder.has_value());
    CHECK_FALSE(has_replied);
    const auto written = co_await write(cluster[1], guest.inode, kCluster, "other");
    CHECK(written.has_value());
  };
  std::vector<Task<void>> both;
  both.push_back(zeroing());
  both.push_back(writing());
  cluster.together(std::move(both));
  CHECK(cluster.must(read_all(cluster[0], guest.inode)).find_first_not_of('\0') == std::string::npos);
  cluster.must(guest.stop());
}

}  // namespace zero_range_test

TEST_CASE("a guest's TRIMs share their commits, and its next write commits them", "[kernel][latency]") {
  constexpr std::uint64_t kCalls = 1200;
  zero_range_test::Guest guest(kKernelRules[3]);
  MountedCluster& cluster = guest.cluster;
  constexpr std::uint64_t kBlock = 4096;
  cluster.must(guest.kernel.fallocate(guest.thread, guest.file, 0, {0, kCalls * kBlock}));
  const Journal& journal = *guest.node.filesystem->volume().journal;
  const std::uint64_t commits = journal.counters().flushes;
  for (std::uint64_t block = 0; block < kCalls; ++block)
    cluster.must(guest.kernel.fallocate(guest.thread, guest.file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                                        {block * kBlock, (block + 1) * kBlock}));
  CHECK(journal.counters().flushes - commits <= 3);
  LostChanges& losses = guest.front->continuity().losses();
  CHECK_FALSE(losses.is_unsynced(guest.inode));
  CHECK_FALSE(losses.punches().empty());
  cluster.must(write(cluster[0], guest.inode, 0, std::string(kBlock, 'g')));
  CHECK(losses.punches().empty());
  cluster.must(guest.stop());
}
