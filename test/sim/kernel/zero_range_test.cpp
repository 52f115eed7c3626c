// The disk requests that a first write to a qcow2 cluster costs, from the system calls on.
#include <fcntl.h>
#include <linux/falloc.h>

#include "fs/fuse/front.h"
#include "test/sim/kernel/model_control.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::sim;
using namespace corral::test;

TEST_CASE("a ZERO_RANGE past EOF zeroes its blocks once, and commits once", "[kernel][latency]") {
  constexpr std::uint64_t kCluster = 64 << 10;
  constexpr std::uint64_t kCalls = 20;
  MountOptions options;
  options.commit_interval = 1h;
  MountedCluster cluster(2, 1, shared_volume(2), options);
  MountedNode& node = *cluster.nodes[0];
  const BlockNo inode =
      cluster.must(create(cluster[0], cluster.root(), std::string(ModelKernel::kFileName), regular()));

  Trace trace(cluster.clock);
  ModelKernel kernel(cluster.executor, trace, "a", cluster.random.split(), kKernelRules[GENERATE(1U, 3U)]);
  FrontSettings settings;
  settings.files_survive = true;
  settings.grants_leases = settings.notification_locks = !kernel.rules.skips_absent_names;
  Front front(cluster.executor, kernel.connection.end(), std::make_unique<ModelControl>(kernel, Pace{}),
              node.filesystem.get(), VolumeFacts::of(*node.filesystem), settings, Logger(node.log));
  front.set_file_locks(node.node->file_locks());
  REQUIRE(front.connection().start().has_value());
  Thread thread(kernel.threads, {});
  cluster.must(kernel.mount(thread));
  FileRef file = cluster.must(kernel.open(thread, O_RDWR | O_DIRECT));
  const auto zero = [&](std::uint64_t index) {
    cluster.must(kernel.fallocate(thread, file, FALLOC_FL_ZERO_RANGE, {index * kCluster, (index + 1) * kCluster}));
  };
  zero(0);
  cluster.pass(2s);

  const SimulatedDevice::Counters before = node.device.counters();
  const std::uint64_t commits = node.filesystem->volume().journal->counters().flushes;
  for (std::uint64_t index = 1; index <= kCalls; ++index)
    zero(index);
  // The file is stamped, so each call must be durable before its reply.
  CHECK(node.filesystem->volume().journal->counters().flushes - commits == kCalls);
  const SimulatedDevice::Counters& after = node.device.counters();
  CHECK(after.flushes - before.flushes <= kCalls);
  // The zeros, the log blocks and the log header.
  CHECK(after.writes + after.zeroings - before.writes - before.zeroings <= 3 * kCalls);
  CHECK(cluster.must(cluster[0].attributes.get(inode)).blocks_512 * 512 > (kCalls + 1) * kCluster);
  CHECK(cluster.must(read_all(cluster[0], inode)) == std::string((kCalls + 1) * kCluster, 0));

  cluster.must(kernel.close(thread, std::move(file)));
  const auto unmount = [&]() -> Task<Result<>> {
    co_await kernel.unmount();
    co_await front.connection().ended();
    co_return co_await node.stop();
  };
  cluster.must(unmount());
  front.connection().finish();
}
