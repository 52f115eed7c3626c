// Concurrent direct I/O, and the stamps with which a file survives a rejoin.
#include "fs/core/file_maps.h"
#include "fs/core/file_stamps.h"
#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::test;

namespace {

constexpr std::uint64_t kBlock = 4096;

struct GuestDisk : MountedCluster {
  GuestDisk() : MountedCluster(2, 7) {
    file = must(create((*this)[0], root(), "disk", regular()));
    must((*this)[0].files.fallocate(file, 0, 0, 64 * kBlock));
    REQUIRE(must(find((*this)[1], root(), "disk")) == file);
    must((*this)[0].files.open(file, O_RDWR | O_DIRECT));
  }
  Task<Result<>> put(std::uint32_t node, std::uint64_t block, char letter) {
    AlignedBuffer bytes(kBlock);
    std::ranges::fill(bytes.span(), static_cast<std::byte>(letter));
    CO_TRY_VOID(co_await (*this)[node].files.write(file, block * kBlock, bytes.span(), {.flags = O_DIRECT}));
    co_return Result<>{};
  }
  Task<void> put_and_tell(std::uint64_t block, char letter) {
    if (co_await put(0, block, letter)) ended += letter;
  }
  Task<Result<std::uint64_t>> stamp_seen_by(std::uint32_t node) {
    CO_TRY(const LockedInode locked, co_await (*this)[node].inodes.lock_if_there(file, std::nullopt));
    co_return stamp_of(locked.dinode());
  }
  Task<Result<std::uint64_t>> place_of_first_block() {
    CO_TRY(const InodeHold held, (*this)[0].inodes.hold(file));
    CO_TRY(const LockedInode locked, co_await (*this)[0].inodes.lock(held, GlockMode::shared));
    CO_TRY(const MappedRun run, co_await nodes[0]->filesystem->tree().map(locked, FileBlock(0), 1));
    co_return run.start.value* kBlock;
  }

  BlockNo file;
  std::string ended;
};

/// Replies to the process at once and notifies the event loop late, as an I/O thread may.
struct LateDevice final : ForwardingDevice {
  LateDevice(Executor& executor, Device& device) : ForwardingDevice(device), returned(executor) {}
  Task<Result<>> carry(Transfer) override {
    co_await returned.wait();
    co_return Result<>{};
  }
  Event returned;
};

Task<void> carry(Device& device) {
  static_cast<void>(co_await device.carry({}));
}

}  // namespace

TEST_CASE_METHOD(GuestDisk, "a direct write waits only for those of the same bytes") {
  const std::uint64_t place = must(place_of_first_block());
  const std::uint64_t fault = nodes[0]->device.add_fault({.effect = SimulatedFault::Effect::stuck,
                                                          .operations = SimulatedFault::writes,
                                                          .begin_bytes = place,
                                                          .end_bytes = place + kBlock,
                                                          .times = 1});
  Scope writers(executor);
  writers.spawn(put_and_tell(0, 'a'));
  pass(100ms);
  writers.spawn(put_and_tell(1, 'b'));
  writers.spawn(put_and_tell(0, 'c'));
  pass(1s);
  CHECK(ended == "b");
  nodes[0]->device.remove_fault(fault);
  pass(1s);
  CHECK(ended == "bac");
  CHECK(must(read_all((*this)[1], file)).substr(kBlock - 1, 2) == "cb");
}

TEST_CASE_METHOD(GuestDisk, "a flush covers a write of which only its process knows that it has ended") {
  LateDevice late(executor, nodes[0]->device);
  FlushSaver saver(executor, late);
  Scope writer(executor);
  writer.spawn(carry(saver));
  must(saver.flush());
  must(saver.flush());
  CHECK(saver.flushes() == 2);
}

TEST_CASE_METHOD(GuestDisk, "a copy keeps its files while it waits, even if nothing else refers to them") {
  Operations& operations = (*this)[0];
  const BlockNo target = must(create(operations, root(), "target", regular()));
  const std::uint64_t place = must(place_of_first_block());
  const std::uint64_t fault = nodes[0]->device.add_fault({.effect = SimulatedFault::Effect::stuck,
                                                          .operations = SimulatedFault::reads,
                                                          .begin_bytes = place,
                                                          .end_bytes = place + kBlock});
  const auto copy = [](Operations& on, BlockNo from, BlockNo to, Result<std::size_t>& copied) -> Task<void> {
    copied = co_await on.files.copy_range(from, 0, to, 0, 2 * kBlock);
  };
  Result<std::size_t> copied = 0;
  Scope copying(executor);
  copying.spawn(copy(operations, file, target, copied));
  must(operations.names.unlink(root(), "target"));
  operations.inodes.forget(target, 1);
  pass(1s);
  REQUIRE(copying.running() == 1);
  Allocator& allocator = nodes[0]->filesystem->allocator();
  CHECK(must(allocator.state_of(target)) == ondisk::BlockState::unlinked);
  nodes[0]->device.remove_fault(fault);
  pass(1s);
  CHECK(copied.value_or(0) == 2 * kBlock);
  CHECK(must(allocator.state_of(target)) == ondisk::BlockState::free);
}

TEST_CASE_METHOD(GuestDisk, "a preallocated file lies in few extents") {
  must((*this)[0].files.fallocate(file, 0, 0, 100u << 20));
  must(nodes[0]->filesystem->maps().begin(file));
  // It has 51 indirect blocks.
  CHECK(must(nodes[0]->filesystem->maps().extents(file)).size() < 20);
}

TEST_CASE_METHOD(GuestDisk, "a node does other things while it frees a large file") {
  must((*this)[0].files.fallocate(file, 0, 0, 100u << 20));
  const InodeHold held = (*this)[0].inodes.hold(file).value();
  const LockedInode locked = must((*this)[0].inodes.lock_to_change(held));
  const std::uint64_t before = locked.dinode().blocks;
  const auto free_all = [](MetadataTree& tree, const LockedInode& inode) -> Task<void> {
    static_cast<void>(co_await tree.free_range(inode, FileBlock(0), MetadataTree::kToEnd));
  };
  Scope freeing(executor);
  freeing.spawn(free_all(nodes[0]->filesystem->tree(), locked));
  clock.run_until(executor, [&] { return locked.dinode().blocks < before; });
  CHECK(locked.dinode().blocks > 1);
  pass(1s);
  CHECK(locked.dinode().blocks == 1);
}

TEST_CASE_METHOD(GuestDisk, "a stamped file loses nothing with its node") {
  must((*this)[0].files.stamp(file));
  const std::uint64_t stamp = must(stamp_seen_by(0));
  REQUIRE(stamp != 0);
  must(put(0, 64, 'n'));
  kill(0);
  CHECK(must(read_all((*this)[1], file)).substr(64 * kBlock) == std::string(kBlock, 'n'));
  CHECK(must(stamp_seen_by(1)) == stamp);
  unmount_all();
  check_volume();
}

TEST_CASE_METHOD(GuestDisk, "another node takes the stamp away before it uses the file, though it dies at once") {
  must((*this)[0].files.stamp(file));
  SECTION("writes") {
    must(put(1, 3, 'o'));
  }
  SECTION("allocates") {
    must((*this)[1].files.fallocate(file, 0, 0, 65 * kBlock));
  }
  SECTION("maps") {
    must(nodes[1]->filesystem->maps().begin(file));
  }
  SECTION("truncates") {
    AttributeChange change;
    change.size_bytes = kBlock;
    must((*this)[1].attributes.set(file, change, kRoot));
  }
  kill(1);
  CHECK(must(stamp_seen_by(0)) == 0);
}

TEST_CASE("a change by a program that knows no stamps makes the stamp void for good") {
  ondisk::Dinode dinode{};
  dinode.stamp = 7;
  set_ctime(dinode, WallTime{100, 1});
  CHECK(stamp_of(dinode) == 7);
  dinode.ctime_nanoseconds = 2;
  set_ctime(dinode, WallTime{101, 1});
  CHECK(stamp_of(dinode) == 0);
}
