// What some everyday calls cost in messages and disk commands, from the system call down.
#include <fcntl.h>

#include "fs/fuse/front.h"
#include "test/sim/kernel/model_control.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::sim;
using namespace corral::test;

namespace costs_test {
namespace {

struct KernelOnNode {
  KernelOnNode(MountedCluster& cluster, std::uint32_t number, Trace& trace)
      : kernel(cluster.executor, trace, std::to_string(number), cluster.random.split(), kKernelRules[1]),
        front(cluster.executor, kernel.connection.end(), std::make_unique<ModelControl>(kernel, Pace{}),
              cluster.nodes[number]->filesystem.get(), VolumeFacts::of(*cluster.nodes[number]->filesystem),
              FrontSettings{.grants_leases = false}, Logger(cluster.nodes[number]->log)) {
    front.set_file_locks(cluster.nodes[number]->node->file_locks());
    REQUIRE(front.connection().start().has_value());
    cluster.must(kernel.mount(thread));
  }
  Task<void> append(FileRef file, int records) {
    while (records-- != 0) {
      const Result<std::uint64_t> written = co_await kernel.write(thread, file, {}, std::string(100, 'x'));
      CHECK(written.has_value());
      co_await kernel.threads.executor.sleep_for(100us);
    }
  }
  Task<Result<>> unmount(MountedNode& node) {
    co_await kernel.unmount();
    co_await front.connection().ended();
    CO_TRY_VOID(co_await node.stop());
    front.connection().finish();
    co_return Result<>{};
  }

  ModelKernel kernel;
  Front front;
  Thread thread{kernel.threads, {}};
};

struct TwoKernels {
  void unmount() {
    cluster.must(one.unmount(*cluster.nodes[0]));
    cluster.must(two.unmount(*cluster.nodes[1]));
  }
  MountedCluster cluster{2, 1};
  BlockNo inode = cluster.must(create(cluster[0], cluster.root(), std::string(ModelKernel::kFileName), regular()));
  Trace trace{cluster.clock};
  KernelOnNode one{cluster, 0, trace};
  KernelOnNode two{cluster, 1, trace};
};

}  // namespace

TEST_CASE_METHOD(TwoKernels, "an append sends no notice to a node whose own append is waiting", "[kernel]") {
  constexpr int kRecords = 3000;
  const FileRef first = cluster.must(one.kernel.open(one.thread, O_WRONLY | O_APPEND));
  const FileRef second = cluster.must(two.kernel.open(two.thread, O_WRONLY | O_APPEND));
  // An idle appender needs every notice, so the count ends while the first node is still busy.
  std::uint64_t messages = cluster.network.delivered();
  std::uint64_t size = 0;
  const auto append_and_count = [&]() -> Task<void> {
    co_await two.append(second, kRecords);
    messages = cluster.network.delivered() - messages;
    size = two.kernel.inode.size;
  };
  std::vector<Task<void>> tasks;
  tasks.push_back(one.append(first, 3 * kRecords));
  tasks.push_back(append_and_count());
  cluster.together(std::move(tasks));
  CHECK(messages * 5 < size / 100);
  CHECK(cluster.must(one.kernel.seek_end(one.thread, first)) == 400ULL * kRecords);
  CHECK(two.kernel.inode.size == 400ULL * kRecords);
  cluster.must(one.kernel.close(one.thread, first));
  cluster.must(two.kernel.close(two.thread, second));
  unmount();
}

TEST_CASE_METHOD(TwoKernels, "pages that the kernel asks for one by one are read ahead", "[kernel]") {
  constexpr std::uint64_t kPages = 1000;
  cluster.must(write(cluster[0], inode, 0, std::string(kPages * kPageBytes, 'x')));
  const FileRef file = cluster.must(two.kernel.open(two.thread, O_RDONLY));
  const std::uint64_t reads = cluster.nodes[1]->device.counters().reads;
  for (std::uint64_t page = 0; page < kPages; page += page % 17 == 16 ? 2 : 1) {
    fuse_read_in in{};
    in.fh = file->handle;
    in.offset = page * kPageBytes;
    in.size = kPageBytes;
    const Connection::Reply reply = cluster.run(two.kernel.connection.call(
        two.thread, {.opcode = FUSE_READ, .node = two.kernel.inode.node, .arguments = wire(in)}));
    REQUIRE(reply.bytes == std::string(kPageBytes, 'x'));
  }
  CHECK(cluster.nodes[1]->device.counters().reads - reads < kPages / 20);
  cluster.must(two.kernel.close(two.thread, file));
  unmount();
}

}  // namespace costs_test
