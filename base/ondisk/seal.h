/// The seal of a metadata block: an epoch, a checksum and the block's address, in fields of its header that GFS2 does
/// not read. See "Checksums" in docs/internals/SPEC.md, and docs/internals/CHECKSUMS.md for the reasons.
///
/// Every function takes the whole block.
#pragma once

#include <cstdint>
#include <optional>
#include <span>

#include "base/result.h"
#include "base/strong.h"

namespace corral::ondisk {

/// Names a period in which only programs that seal have written the volume. 0 stands for none.
using Epoch = Strong<struct EpochTag, std::uint32_t>;
/// The epoch of a new volume.
inline constexpr Epoch kFirstEpoch{0x5EA1ED01};
/// The lineage (journal/log_head.h) of a new journal.
inline constexpr std::uint32_t kFirstLineage = 1;

/// Call this after the last change. It also updates the CRC of a resource group's header, which covers the seal.
/// Without an epoch it removes the seal.
void seal(std::span<std::byte> block, BlockNo address, Epoch epoch);

enum class Seal : std::uint8_t {
  none,
  intact,
  misplaced,  ///< intact, but for another address
  broken,     ///< damage if has_epoch() holds for the volume's epoch, and else the change of an older program
};
Seal seal_of(std::span<const std::byte> block, BlockNo address);
constexpr bool is_failed(Seal seal) {
  return seal == Seal::misplaced || seal == Seal::broken;
}

/// Whether the seal names this address, whatever its checksum says.
bool is_addressed_to(std::span<const std::byte> block, BlockNo address);
Epoch epoch_of(std::span<const std::byte> block);
/// Whether a seal belongs to the volume's epoch. The epoch in the seal may have a flipped bit itself.
bool is_same_epoch(Epoch in_seal, Epoch of_volume);
inline bool has_epoch(std::span<const std::byte> block, Epoch of_volume) {
  return is_same_epoch(epoch_of(block), of_volume);
}

/// The corrupt error for a seal that is misplaced or broken.
Error seal_error(std::span<const std::byte> block, BlockNo address);
/// Fails with that error if the seal is misplaced, or broken in this epoch.
Result<> check_seal(std::span<const std::byte> block, BlockNo address, Epoch epoch);

/// The one bit whose flip would make a broken seal intact, counted from the lowest bit of the first byte. That does not
/// prove a flip, because the repair of an older fsck can be one bit too.
std::optional<std::size_t> find_flipped_bit(std::span<const std::byte> block, BlockNo address);
inline void flip_bit(std::span<std::byte> block, std::size_t bit) {
  block[bit / 8] ^= std::byte{1} << bit % 8;
}

/// The difference between the stored checksum and the right one, which is 0 for an intact seal.
std::uint32_t seal_syndrome(std::span<const std::byte> block);
/// After an edit, makes the seal exactly as right or wrong as it was. A block without a seal gets none.
void set_seal_syndrome(std::span<std::byte> block, std::uint32_t syndrome);

}  // namespace corral::ondisk
