/// The 32-bit CRCs that GFS2 uses.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

namespace corral::ondisk {

/// CRC-32 as in zlib and gzip. `before` is the CRC of the preceding bytes.
std::uint32_t crc32(std::span<const std::byte> bytes, std::uint32_t before = 0);
/// Standard CRC-32C (Castagnoli), with an all-ones initial value and a final inversion.
std::uint32_t crc32c(std::span<const std::byte> bytes);

}  // namespace corral::ondisk
