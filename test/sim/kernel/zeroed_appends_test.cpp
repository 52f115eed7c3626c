// One append to a page that is dirty in a mapping, on modelled kernels that zero it or keep it locked.
#include <fcntl.h>
#include <linux/fs.h>

#include "fs/fuse/front.h"
#include "test/sim/kernel/model_control.h"
#include "test/support/mounted_cluster.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::sim;
using namespace corral::test;

namespace zeroed_appends_test {
namespace {

constexpr std::size_t kRecordBytes = 100;

/// The server acts as on a single-node mount. The file has one record, and its page is dirty.
struct MappedFile {
  MappedFile(const KernelRules& rules, std::uint64_t seed)
      : cluster(1, seed, shared_volume(2), {}), kernel(cluster.executor, trace, "a", cluster.random.split(), rules) {
    Filesystem& filesystem = *cluster.nodes[0]->filesystem;
    VolumeFacts facts = VolumeFacts::of(filesystem);
    facts.shared = false;
    const FrontSettings settings{.zeroes_appends = rules.zeroes_appends, .locks_eof_page = rules.locks_eof_page};
    front = std::make_unique<Front>(cluster.executor, kernel.connection.end(),
                                    std::make_unique<ModelControl>(kernel, Pace{}), &filesystem, facts, settings,
                                    Logger(cluster.nodes[0]->log));
    REQUIRE(front->connection().start().has_value());
    cluster.must(kernel.mount(thread));
    file = cluster.must(kernel.open(thread, O_RDWR));
    cluster.must(prepare());
  }
  Task<Result<>> prepare() {
    CO_TRY_VOID(co_await kernel.write(thread, file, {}, record));
    co_await kernel.map(thread, file);
    co_return co_await kernel.pages.store(thread, file, 0, "r");
  }
  Task<Result<std::uint64_t>> append(Thread& writer) {
    return kernel.write(writer, file, {.offset = kRecordBytes}, record);
  }
  Task<void> write_back(Thread& flusher, std::uint64_t steps_before) {
    while (steps_before-- != 0)
      co_await flusher.step("wait");
    co_await kernel.pages.write_and_wait(flusher, {});
  }
  /// Returns whether fsync has succeeded, after a second store has made the kernel write the page back again.
  Task<Result<bool>> append_beside_write_back() {
    const Pace pace{.stalls_per_mille = 300};
    Thread writer(kernel.threads, pace);
    Thread flusher(kernel.threads, pace);
    Scope beside(cluster.executor);
    beside.spawn(write_back(flusher, cluster.random.below(12)));
    const Result<std::uint64_t> appended = co_await append(writer);
    co_await beside.join();
    CO_TRY_VOID(appended);
    CO_TRY_VOID(co_await kernel.pages.store(thread, file, 0, "r"));
    co_return (co_await kernel.fsync(thread, file)).has_value();
  }
  std::string stored() {
    std::string bytes(3 * kRecordBytes, '?');
    bytes.resize(cluster.must(cluster[0].files.read(inode, 0, std::as_writable_bytes(std::span(bytes)))));
    return bytes;
  }
  Task<Result<>> stop() {
    CO_TRY_VOID(co_await kernel.close(thread, std::move(file)));
    co_await kernel.unmount();
    co_await front->connection().ended();
    CO_TRY_VOID(co_await cluster.nodes[0]->stop());
    front->connection().finish();
    co_return Result<>{};
  }

  const std::string record = std::string(kRecordBytes, 'r');
  MountedCluster cluster;
  BlockNo inode = cluster.must(create(cluster[0], cluster.root(), std::string(ModelKernel::kFileName), regular()));
  Trace trace{cluster.clock};
  ModelKernel kernel;
  std::unique_ptr<Front> front;
  Thread thread{kernel.threads, {}};
  FileRef file;
};

KernelRules with_posted_fix() {
  KernelRules rules = kKernelRules.back();
  rules.locks_eof_page = true;
  return rules;
}

}  // namespace

TEST_CASE("fsync fails if, and only if, a write-back has zeroed the append", "[kernel]") {
  // The smaller sample of a sanitizer build would not contain both outcomes.
  const std::uint64_t seeds = std::max<std::uint64_t>(sweep_seeds(100), 100);
  std::uint64_t losses = 0;
  for (std::uint64_t seed = 1; seed <= seeds; ++seed) {
    INFO("seed " << seed);
    KernelRules rules = kKernelRules[2 + (seed % 2)];
    rules.zeroes_appends = true;
    MappedFile mapped(rules, seed);
    const bool is_synced = mapped.cluster.must(mapped.append_beside_write_back());
    CHECK(is_synced == (mapped.stored() == mapped.record + mapped.record));
    losses += is_synced ? 0 : 1;
    mapped.cluster.must(mapped.stop());
  }
  CHECK((losses > 0 && losses < seeds));
}

TEST_CASE("an append that keeps its page locked loses nothing", "[kernel]") {
  for (std::uint64_t seed = 1; seed <= sweep_seeds(10); ++seed) {
    MappedFile mapped(with_posted_fix(), seed);
    CHECK(mapped.cluster.must(mapped.append_beside_write_back()));
    CHECK(mapped.stored() == mapped.record + mapped.record);
    mapped.cluster.must(mapped.stop());
  }
}

TEST_CASE("a failed append does not wait for the page that it keeps locked", "[kernel]") {
  MappedFile mapped(with_posted_fix(), 1);
  MountedCluster& cluster = mapped.cluster;
  cluster.must(mapped.kernel.fsync(mapped.thread, mapped.file));
  cluster.must(cluster[0].attributes.set_flags(mapped.inode, FS_IMMUTABLE_FL, Caller{}));
  CHECK_FALSE(cluster.run(mapped.append(mapped.thread)).has_value());
  cluster.pass(1s);
  CHECK_FALSE(mapped.kernel.pages.is_uptodate(0));
  CHECK(mapped.stored() == mapped.record);
  cluster.must(mapped.stop());
}

}  // namespace zeroed_appends_test
