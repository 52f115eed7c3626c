/// A host whose kernel and processes outlive its node. It replaces a lost incarnation in the steps of the mount
/// process, with the production FUSE server. By default its kernel caches nothing, so every call is a request.
#pragma once

#include <memory>

#include "fs/fuse/front.h"
#include "test/sim/kernel/connection.h"
#include "test/sim/rejoin/uncached_kernel.h"
#include "test/support/mounted_node.h"

namespace corral::sim {

class SurvivingHost {
 public:
  SurvivingHost(test::MountedNode::World world, Trace& trace, Random random, std::uint32_t journals,
                std::string name = "b");

  Task<Result<>> mount();
  Task<Result<>> unmount();
  /// The node ends without warning, as after a pause.
  Task<void> fence();
  /// The node loses a partition against this other one, so it has time to flush.
  Task<void> lose_partition(NodeId other);
  /// The process dies, and its successor has only the shared memory. This also works before a rejoin.
  Task<Result<>> crash();
  Task<Result<>> rejoin();

  /// The mount option onloss=wait.
  bool images_survive() const { return settings_.files_survive; }
  /// It is odd during an outage.
  std::uint64_t epoch() const { return epoch_; }

  test::MountedNode& node() { return *node_; }

  /// Called for each process.
  std::function<std::unique_ptr<KernelControl>()> make_control = [] { return std::make_unique<UncachedKernel>(); };
  /// Those above the first 32, which the kernel offers in FUSE_INIT.
  std::uint64_t later_flags = 0;
  Threads threads;
  Connection connection;

 private:
  class ProcessEnd;
  Task<Result<>> start_node();
  Task<void> end_node();
  Result<> start_process(const VolumeFacts& volume, int ledger, int losses);

  test::MountedNode::World world_;
  Random random_;
  const std::uint32_t journals_;
  MountOptions options_;
  FrontSettings settings_;
  NullLogSink log_;
  std::unique_ptr<test::MountedNode> node_;
  std::shared_ptr<ProcessEnd> end_;
  std::unique_ptr<Front> front_;
  std::uint64_t epoch_ = 0;
  std::uint64_t restarts_ = 0;
};

}  // namespace corral::sim
