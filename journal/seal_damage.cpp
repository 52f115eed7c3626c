#include "journal/seal_damage.h"

#include <algorithm>
#include <vector>

#include "base/disk/bad_sectors.h"
#include "base/ondisk/layout.h"

namespace corral {

Task<Result<bool>> has_damaged_seal(Device& device, BlockNo block, std::span<std::byte> bytes,
                                    const IsCurrentEpoch& is_current) {
  constexpr int kMostRereads = 3;
  std::vector<std::byte> before;
  for (int rereads = 0;; ++rereads) {
    const ondisk::Seal seal = ondisk::seal_of(bytes, block);
    if (!is_failed(seal)) co_return false;
    if (std::ranges::equal(bytes, before)) co_return true;
    if (seal == ondisk::Seal::broken) {
      // Data and garbage have no seal. The caller's check of the structure rejects them.
      if (ondisk::view<ondisk::MetaHeader>(bytes).magic != ondisk::kMagic && !ondisk::find_flipped_bit(bytes, block))
        co_return false;
      CO_TRY(const bool counts, co_await is_current(ondisk::epoch_of(bytes)));
      if (!counts) co_return false;
    }
    if (rereads == kMostRereads)
      co_return fail_device(EIO, "{}: block {} fails its checksum, and differs at each read", device.name(),
                            block.value);
    before.assign(bytes.begin(), bytes.end());
    CO_TRY_VOID(co_await read_volume_block(device, block.value, bytes));
  }
}

}  // namespace corral
