// What one death costs a cluster, by its size. CORRAL_NODES=64 counts up to the largest cluster.
#include <cstdio>

#include "test/support/environment.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::test;

namespace {

/// Totals of all survivors, from the death until each knows that the journal is replayed.
struct RecoveryCost {
  Duration time{};
  std::uint64_t membership_messages = 0;
  std::uint64_t lock_messages = 0;
  std::uint64_t disk_reads = 0;
};

DiskImage volume_for_nodes(std::uint32_t nodes) {
  mkfs::FormatOptions options;
  options.journal_mebibytes = 8;
  options.journals = nodes;
  options.lock_table = "test:scaling";
  return formatted_volume(options, 160 + (std::uint64_t{10} * nodes));
}

std::uint64_t reads_of_all(const MountedCluster& cluster) {
  std::uint64_t reads = 0;
  for (const auto& node : cluster.nodes)
    if (node != nullptr) reads += node->device.counters().reads;
  return reads;
}

RecoveryCost cost_of_one_death(std::uint32_t nodes) {
  MountedCluster cluster(nodes, 1, volume_for_nodes(nodes));
  for (std::uint32_t node = 0; node < nodes; ++node) {
    const BlockNo own = cluster.must(create(cluster[node], cluster.root(), std::to_string(node), directory()));
    for (int file = 0; file < 20; ++file)
      cluster.must(create(cluster[node], own, std::to_string(file), regular()));
    cluster.must(cluster[node].sync());
  }

  RecoveryCost cost;
  cluster.kill(nodes - 1);
  const Time died = cluster.clock.now();
  const std::uint64_t reads_before = reads_of_all(cluster);
  cluster.network.on_delivery = [&cost](const Delivery& delivery) {
    ++(delivery.channel == LinkChannel::membership ? cost.membership_messages : cost.lock_messages);
  };
  cluster.wait_until_recovered();
  cluster.network.on_delivery = nullptr;
  cost.time = cluster.clock.now() - died;
  cost.disk_reads = reads_of_all(cluster) - reads_before;
  return cost;
}

}  // namespace

TEST_CASE("a death costs each survivor a few messages for each peer, and a few disk reads", "[scaling]") {
  std::puts("| nodes | virtual time, ms | membership messages | lock manager messages | disk reads |");
  std::puts("| --- | ---: | ---: | ---: | ---: |");
  for (std::uint32_t nodes = 4; nodes <= number_from_environment("CORRAL_NODES", 16); nodes *= 2) {
    const RecoveryCost cost = cost_of_one_death(nodes);
    fmt::print("| {} | {} | {} | {} | {} |\n", nodes, cost.time / 1ms, cost.membership_messages, cost.lock_messages,
               cost.disk_reads);
    const std::uint64_t survivors = nodes - 1;
    const std::uint64_t pairs = survivors * (survivors - 1);
    CAPTURE(nodes);
    // A pair exchanges a reform and a ping twice at most, and the three barriers of the lock recovery.
    CHECK(cost.membership_messages <= (4 * pairs) + (6 * survivors));
    CHECK(cost.lock_messages <= (3 * pairs) + (10 * survivors));
    CHECK(cost.disk_reads <= 100 + (40 * survivors));
    CHECK(cost.time < 1s);
  }
}
