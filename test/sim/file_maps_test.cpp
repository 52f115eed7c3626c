// Mapped files: no node frees, moves or reads their blocks, and a dead node's mappings are released.

#include "fs/core/file_maps.h"

#include <linux/falloc.h>
#include <linux/fs.h>

#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::test;

namespace {

constexpr std::uint64_t kBytes = 3u << 20;

struct TwoNodes : MountedCluster {
  TwoNodes() : MountedCluster(2, 7) {
    file = must(create((*this)[0], root(), "disk", regular()));
    must((*this)[0].files.fallocate(file, 0, 0, kBytes));
    REQUIRE(must(find((*this)[1], root(), "disk")) == file);
  }
  FileMaps& maps(std::uint32_t node) { return nodes[node]->filesystem->maps(); }
  std::vector<Extent> map(std::uint32_t node, bool shared = false) {
    must(maps(node).begin(file, shared));
    return must(maps(node).extents(file));
  }
  template <class T>
  int code(Task<Result<T>> task) {
    const Result<T> result = run(std::move(task));
    return result ? 0 : result.error().code();
  }
  void check_refused(std::uint32_t node) {
    INFO("node " << node);
    Operations& operations = (*this)[node];
    AttributeChange shorter;
    shorter.size_bytes = 4096;
    CHECK(code(operations.attributes.set(file, shorter, kRoot)) == ETXTBSY);
    CHECK(code(operations.files.fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, 8192)) == ETXTBSY);
    CHECK(code(operations.files.fallocate(file, 0, kBytes, 8192)) == ETXTBSY);
    CHECK(code(write(operations, file, 0, "text")) == ETXTBSY);
    CHECK(code(operations.files.open(file, O_RDWR)) == ETXTBSY);
    CHECK(code(read_all(operations, file)) == ETXTBSY);
    CHECK(code(operations.attributes.set_flags(file, 0, kRoot)) == ETXTBSY);
    CHECK(code(operations.names.unlink(root(), "disk")) == ETXTBSY);
    CHECK(code(operations.names.rename(root(), "disk", root(), "other", RenameMode::replace)) == ETXTBSY);
    CHECK(must(operations.attributes.get(file)).size_bytes == kBytes);
  }
  void check_free(std::uint32_t node) {
    Operations& operations = (*this)[node];
    must(write(operations, file, 0, "text"));
    CHECK(must(operations.attributes.get_flags(file)) == 0);
    CHECK(must(operations.attributes.list_xattr(file)).empty());
    CHECK(must(read_all(operations, file)).starts_with("text"));
    must(operations.names.unlink(root(), "disk"));
  }

  BlockNo file;
};

std::uint64_t blocks_in(const std::vector<Extent>& extents) {
  std::uint64_t blocks = 0;
  for (const Extent& extent : extents)
    blocks += extent.length;
  return blocks;
}

}  // namespace

TEST_CASE("a mapped file keeps its blocks, on all nodes, until the last one has unmapped it", "[maps]") {
  TwoNodes cluster;
  const std::vector<Extent> extents = cluster.map(0);
  CHECK(blocks_in(extents) == kBytes / 4096);
  cluster.check_refused(0);
  cluster.check_refused(1);
  CHECK(cluster.code(cluster.maps(1).begin(cluster.file)) == EBUSY);
  // Live migration: both at once.
  const std::vector<Extent> there = cluster.map(1, true);
  CHECK(std::ranges::equal(
      extents, there, [](const Extent& a, const Extent& b) { return a.start == b.start && a.length == b.length; }));
  cluster.must(cluster.maps(0).end(cluster.file));
  cluster.check_refused(0);
  cluster.check_refused(1);
  cluster.must(cluster.maps(1).end(cluster.file));
  cluster.check_free(0);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("what a dead node had mapped is in no node's way once the node is recovered", "[maps]") {
  TwoNodes cluster;
  cluster.map(0);
  cluster.kill(0);
  // Waits for the fence.
  SECTION("it is read") {
    CHECK(cluster.must(read_all(cluster[1], cluster.file)) == std::string(kBytes, '\0'));
  }
  SECTION("it is mapped") {
    cluster.map(1);
    cluster.check_refused(1);
    cluster.must(cluster.maps(1).end(cluster.file));
  }
  SECTION("it is removed") {}
  cluster.check_free(1);
  cluster.unmount_all();
  cluster.check_volume();
}

/// The node is fenced while it has the file mapped, and rejoins.
struct ReturningNode : TwoNodes {
  MapClaim claim = must(maps(0).begin(file));

  void lose() {
    nodes[0]->node->fail(Error(EIO, "the test"));
    wait_until_lost(0);
  }
  void come_back() {
    rejoin(0);
    maps(0).expect(claim);
  }
};

TEST_CASE("a node that was lost goes on with a file that no other node has used", "[maps]") {
  ReturningNode cluster;
  cluster.lose();
  SECTION("no node has") {
    cluster.come_back();
    cluster.must(cluster.maps(0).resume(cluster.claim));
    CHECK(blocks_in(cluster.must(cluster.maps(0).extents(cluster.file))) == kBytes / 4096);
    cluster.check_refused(0);
    cluster.check_refused(1);
    cluster.must(cluster.maps(0).end(cluster.file));
  }
  SECTION("the other has read it") {
    cluster.must(read_all(cluster[1], cluster.file));
    cluster.come_back();
    CHECK(cluster.code(cluster.maps(0).resume(cluster.claim)) == EBUSY);
  }
  SECTION("the other has it mapped") {
    cluster.map(1);
    cluster.come_back();
    CHECK(cluster.code(cluster.maps(0).resume(cluster.claim)) == EBUSY);
    cluster.must(cluster.maps(1).end(cluster.file));
  }
  SECTION("the other has removed it") {
    cluster.must(cluster[1].names.unlink(cluster.root(), "disk"));
    cluster.come_back();
    const int code = cluster.code(cluster.maps(0).resume(cluster.claim));
    CHECK((code == ESTALE || code == EBUSY));
    cluster.file = cluster.must(create(cluster[0], cluster.root(), "disk", regular()));
    CHECK(cluster.must(find(cluster[1], cluster.root(), "disk")) == cluster.file);
  }
  cluster.check_free(1);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("after a live migration the node that has the file alone may go on with it, and no other", "[maps]") {
  ReturningNode cluster;
  const MapClaim there = cluster.must(cluster.maps(1).begin(cluster.file, true));
  SECTION("the other one still has it") {
    cluster.lose();
    cluster.come_back();
    CHECK(cluster.code(cluster.maps(0).resume(cluster.claim)) == EBUSY);
    cluster.must(cluster.maps(1).end(cluster.file));
  }
  SECTION("the other one has ended it") {
    cluster.must(cluster.maps(1).end(cluster.file));
    cluster.lose();
    cluster.come_back();
    cluster.must(cluster.maps(0).resume(cluster.claim));
    cluster.must(cluster.maps(0).end(cluster.file));
  }
  CHECK(there.number != cluster.claim.number);
  cluster.check_free(1);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a mapped file grows where no other node has it mapped", "[maps]") {
  TwoNodes cluster;
  cluster.map(0);
  cluster.map(1, true);
  CHECK(cluster.code(cluster.maps(0).grow(cluster.file, 2 * kBytes)) == EBUSY);
  cluster.must(cluster.maps(1).end(cluster.file));
  cluster.must(cluster.maps(0).grow(cluster.file, 2 * kBytes));
  CHECK(blocks_in(cluster.must(cluster.maps(0).extents(cluster.file))) == 2 * kBytes / 4096);
  CHECK(cluster.code(cluster.maps(0).grow(cluster.file, kBytes)) == EINVAL);
  CHECK(cluster.code(read_all(cluster[1], cluster.file)) == ETXTBSY);
  cluster.must(cluster.maps(0).end(cluster.file));
  cluster.check_free(1);
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a mapped file that cannot grow gives the space back", "[maps]") {
  TwoNodes cluster;
  const std::vector<Extent> extents = cluster.map(0);
  CHECK(cluster.code(cluster.maps(0).grow(cluster.file, std::uint64_t{1} << 30)) == ENOSPC);
  CHECK(cluster.must(cluster[0].attributes.get(cluster.file)).size_bytes == kBytes);
  CHECK(cluster.must(cluster.maps(0).extents(cluster.file)).front().start == extents.front().start);
  const BlockNo other = cluster.must(create(cluster[1], cluster.root(), "other", regular()));
  cluster.must(cluster[1].files.fallocate(other, 0, 0, kBytes));
  cluster.must(cluster.maps(0).end(cluster.file));
  cluster.unmount_all();
  cluster.check_volume();
}

TEST_CASE("a file with holes, an immutable one and one that is mapped already are not mapped", "[maps]") {
  TwoNodes cluster;
  cluster.must(cluster[0].files.fallocate(cluster.file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 8192, 4096));
  CHECK(cluster.code(cluster.maps(0).begin(cluster.file)) == EINVAL);
  cluster.must(cluster[0].files.fallocate(cluster.file, 0, 0, kBytes));
  cluster.must(cluster[0].attributes.set_flags(cluster.file, FS_IMMUTABLE_FL, kRoot));
  CHECK(cluster.code(cluster.maps(0).begin(cluster.file)) == EPERM);
  cluster.must(cluster[0].attributes.set_flags(cluster.file, 0, kRoot));
  cluster.map(0);
  CHECK(cluster.code(cluster.maps(0).begin(cluster.file)) == EALREADY);
  cluster.must(cluster.maps(0).end(cluster.file));
  cluster.check_free(1);
  cluster.unmount_all();
}
