#include "test/sim/liveness/workloads.h"

#include <sys/stat.h>

namespace corral::sim {

namespace {
Task<Result<BlockNo>> create_in(Operations& operations, BlockNo directory, std::string name, std::uint32_t type) {
  NewNode node;
  node.mode = type | 0755;
  CO_TRY(const Entry entry, co_await operations.names.create(directory, std::move(name), node, {}));
  co_return entry.attributes.inode;
}

Task<void> read_once(Workplace& place, BlockNo image, std::span<std::byte> into, Result<>& result) {
  if (const auto read = co_await place.node.operations().files.read(image, 0, into); !read)
    result = std::unexpected(read.error());
  place.stepped();
}
}  // namespace

Task<Result<>> share_directory(Workplace place) {
  Operations& operations = place.node.operations();
  while (place.stepped()) {
    CO_TRY(const BlockNo file, co_await create_in(operations, place.node.root(), place.name, S_IFREG));
    CO_TRY_VOID(co_await operations.files.fsync(file, false));
    place.stepped();
    CO_TRY_VOID(co_await operations.names.unlink(place.node.root(), place.name));
    operations.inodes.forget(file, 1);
    co_await place.node.filesystem->volume().executor.sleep_for(
        std::chrono::milliseconds(place.random.between(10, 3000)));
  }
  co_return Result<>{};
}

Task<Result<>> churn_files(Workplace place) {
  Operations& operations = place.node.operations();
  CO_TRY(const BlockNo directory, co_await create_in(operations, place.node.root(), place.name, S_IFDIR));
  const AlignedBuffer block(4096);
  while (place.stepped()) {
    std::uint64_t made = 0;
    for (const std::uint64_t count = place.random.between(100, 700); made < count && place.stepped(); ++made) {
      CO_TRY(const BlockNo file, co_await create_in(operations, directory, std::to_string(made), S_IFREG));
      CO_TRY_VOID(co_await operations.files.write(file, 0, block.span(), {}));
      operations.inodes.forget(file, 1);
    }
    CO_TRY_VOID(co_await operations.files.fsync_directory(directory));
    while (made != 0 && place.stepped())
      CO_TRY_VOID(co_await operations.names.unlink(directory, std::to_string(--made)));
  }
  co_return Result<>{};
}

Task<Result<>> stream_image(Workplace place) {
  constexpr std::uint64_t kImageBytes = 4 << 20;
  Operations& operations = place.node.operations();
  CO_TRY(const BlockNo image, co_await create_in(operations, place.node.root(), place.name, S_IFREG));
  CO_TRY_VOID(co_await operations.files.fallocate(image, 0, 0, kImageBytes));
  AlignedBuffer memory(1 << 20);
  Result<> result;
  while (result && place.stepped()) {
    for (std::uint64_t offset = 0; offset < kImageBytes; offset += memory.size())
      CO_TRY_VOID(co_await operations.files.write(image, offset, memory.span(), {}));
    CO_TRY_VOID(co_await operations.files.fsync(image, true));
    Scope reads(place.node.filesystem->volume().executor);
    for (std::uint64_t left = place.random.between(1, 160); left != 0; --left)
      reads.spawn(read_once(place, image, memory.span(), result));
    co_await reads.join();
  }
  co_return result;
}

}  // namespace corral::sim
