// When the server closes its descriptors on its own mount. One that is left open keeps umount(2) from sending DESTROY.
#include <fcntl.h>

#include "fs/fuse/front.h"
#include "test/sim/kernel/model_control.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::sim;
using namespace corral::test;

namespace own_descriptors_test {
namespace {

/// A process has a file of 100 bytes open for buffered reads and writes.
struct OpenedFile {
  explicit OpenedFile(bool shared) {
    VolumeFacts facts = VolumeFacts::of(*node.filesystem);
    facts.shared = shared;
    front = std::make_unique<Front>(cluster.executor, kernel.connection.end(),
                                    std::make_unique<ModelControl>(kernel, Pace{}), node.filesystem.get(), facts,
                                    FrontSettings{}, Logger(node.log));
    if (shared) front->set_file_locks(node.node->file_locks());
    REQUIRE(front->connection().start().has_value());
    cluster.must(kernel.mount(thread));
    file = cluster.must(kernel.open(thread, O_RDWR));
    cluster.must(kernel.write(thread, file, {}, std::string(100, 'x')));
  }
  /// The eviction needs a barrier and a look at the page at the EOF.
  Task<Result<>> cause_own_calls() {
    CO_TRY_VOID(co_await kernel.read(thread, file, {}, 100));
    co_await front->drop_pages(inode);
    co_await cluster.executor.sleep_for(10ms);
    co_return Result<>{};
  }
  /// A close(2) that sends FLUSH and no RELEASE, as for a duplicate or a mapped file.
  Task<Result<>> flush(FileRef flushed) {
    ++flushed->users;
    return kernel.close(thread, std::move(flushed));
  }
  Task<Result<>> unmount() {
    co_await kernel.unmount();
    co_await front->connection().ended();
    CO_TRY_VOID(co_await node.stop());
    front->connection().finish();
    co_return Result<>{};
  }

  MountedCluster cluster{1, 1, shared_volume(2), {}};
  MountedNode& node = *cluster.nodes[0];
  BlockNo inode = cluster.must(create(cluster[0], cluster.root(), std::string(ModelKernel::kFileName), regular()));
  Trace trace{cluster.clock};
  ModelKernel kernel{cluster.executor, trace, "a", cluster.random.split(), kKernelRules[1]};
  std::unique_ptr<Front> front;
  Thread thread{kernel.threads, {}};
  FileRef file;
};

}  // namespace

TEST_CASE("the server's descriptors stay open until every handle has had a FLUSH", "[kernel]") {
  OpenedFile opened(true);
  MountedCluster& cluster = opened.cluster;
  ModelKernel& kernel = opened.kernel;
  const FileRef second = cluster.must(kernel.open(opened.thread, O_RDONLY));
  cluster.must(opened.cause_own_calls());
  for (int duplicate = 0; duplicate < 2; ++duplicate) {
    cluster.must(opened.flush(second));
    CHECK(kernel.server_keeps_descriptors());
  }
  cluster.must(opened.flush(opened.file));
  CHECK_FALSE(kernel.server_keeps_descriptors());

  // The file is still in use. Like a mapping, it ends without another FLUSH.
  cluster.must(opened.cause_own_calls());
  CHECK(kernel.server_keeps_descriptors());
  kernel.put_file(second);
  kernel.put_file(opened.file);
  cluster.pass(10ms);
  REQUIRE_FALSE(kernel.server_keeps_descriptors());
  cluster.must(opened.unmount());
}

TEST_CASE("no descriptor outlasts an operation where a close sends no FLUSH", "[kernel]") {
  OpenedFile opened(false);
  MountedCluster& cluster = opened.cluster;
  ModelKernel& kernel = opened.kernel;
  cluster.must(opened.cause_own_calls());
  CHECK_FALSE(kernel.server_keeps_descriptors());
  cluster.must(kernel.close(opened.thread, opened.file));
  cluster.must(opened.unmount());
}

}  // namespace own_descriptors_test
