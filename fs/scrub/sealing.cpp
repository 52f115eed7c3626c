#include "fs/scrub/sealing.h"

#include <algorithm>
#include <vector>

#include "base/disk/bad_sectors.h"

namespace corral::scrub {

namespace {
/// Far less than the largest transaction of the smallest journal.
constexpr std::size_t kSealsPerTransaction = 128;

/// The scrub has just checked the block's structure.
Result<> check_magic(std::span<const std::byte> bytes, BlockNo number, const ondisk::Geometry&) {
  return ondisk::check_meta_header(bytes, number, ondisk::view<ondisk::MetaHeader>(bytes).meta_type());
}
}  // namespace

Task<Result<bool>> read_sealed(Filesystem& filesystem, BlockNo block, std::span<std::byte> bytes) {
  Device& device = filesystem.volume().device.background();
  CO_TRY_VOID(co_await read_volume_block(device, block.value, bytes));
  CO_TRY(const bool is_damaged,
         co_await has_damaged_seal(device, block, bytes, filesystem.volume().cache.is_current_epoch));
  co_return !is_damaged;
}

bool is_covered(Filesystem& filesystem, std::span<const std::byte> bytes, BlockNo block) {
  return ondisk::epoch_of(bytes) == filesystem.epoch().for_sealing() &&
         ondisk::seal_of(bytes, block) == ondisk::Seal::intact;
}

std::string_view obstacle_to_sealing(Filesystem& filesystem) {
  if (!filesystem.volume().writable()) return "this mount is read-only";
  if (filesystem.epoch().has_older_writer()) return "a node of an older release has the volume mounted";
  if (!filesystem.epoch().for_sealing()) return "a journal cannot be read";
  if (filesystem.freezer().frozen()) return "the volume is frozen";
  return {};
}

Task<Result<std::uint64_t>> seal_blocks(Filesystem& filesystem, Glock& glock, std::span<const BlockNo> blocks) {
  CHECK_INVARIANT(glock.node_mode() == GlockMode::exclusive);
  BlockCache& cache = filesystem.volume().cache;
  std::uint64_t sealed = 0;
  while (!blocks.empty()) {
    const auto some = blocks.first(std::min(blocks.size(), kSealsPerTransaction));
    blocks = blocks.subspan(some.size());
    if (some.size() > 1) cache.read_ahead(glock.blocks(), some, check_magic);
    std::vector<BlockRef> lacking;
    for (const BlockNo number : some) {
      CO_TRY(BlockRef block, co_await cache.read(glock.blocks(), number, check_magic));
      if (!block->pinned() && !is_covered(filesystem, block->bytes(), number)) lacking.push_back(std::move(block));
    }
    if (lacking.empty()) continue;
    CO_TRY(Transaction transaction,
           co_await filesystem.journal()->begin({.blocks = static_cast<std::uint32_t>(lacking.size())}));
    // No application loses anything if this is rolled back.
    for (const BlockRef& block : lacking)
      transaction.modify_times(*block);
    sealed += lacking.size();
  }
  co_return sealed;
}

}  // namespace corral::scrub
