/// The 32-bit CRCs that GFS2 uses.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>

namespace corral::ondisk {

/// CRC-32 as in zlib and gzip. `before` is the CRC of the preceding bytes.
std::uint32_t crc32(std::span<const std::byte> bytes, std::uint32_t before = 0);
/// Standard CRC-32C (Castagnoli), with an all-ones initial value and a final inversion.
std::uint32_t crc32c(std::span<const std::byte> bytes, std::uint32_t before = 0);
/// The bit of a message whose flip changes its CRC-32C by `difference`, counted from the lowest bit of the first byte.
std::optional<std::size_t> find_crc32c_bit(std::uint32_t difference, std::size_t message_bytes);

}  // namespace corral::ondisk
