#include "base/ondisk/crc.h"

#include <array>
#include <bit>
#include <cstring>

#ifdef __x86_64__
#include <nmmintrin.h>
#endif

namespace corral::ondisk {

static_assert(std::endian::native == std::endian::little, "eight bytes are read as one number");

namespace {

constexpr std::size_t kStep = sizeof(std::uint64_t);
/// tables[n][b] is the contribution of byte b when n more bytes follow it.
using Tables = std::array<std::array<std::uint32_t, 256>, kStep>;

/// `polynomial` is bit-reversed.
consteval Tables tables_for(std::uint32_t polynomial) {
  Tables tables{};
  for (std::uint32_t byte = 0; byte < 256; ++byte) {
    std::uint32_t crc = byte;
    for (int bit = 0; bit < 8; ++bit)
      crc = (crc >> 1) ^ ((crc & 1) != 0 ? polynomial : 0);
    tables[0][byte] = crc;
  }
  for (std::size_t behind = 1; behind < kStep; ++behind) {
    for (std::size_t byte = 0; byte < 256; ++byte) {
      const std::uint32_t before = tables[behind - 1][byte];
      tables[behind][byte] = (before >> 8) ^ tables[0][before & 0xFF];
    }
  }
  return tables;
}

constexpr Tables kCrc32 = tables_for(0xEDB88320);
constexpr Tables kCrc32c = tables_for(0x82F63B78);

std::uint64_t take_eight(std::span<const std::byte>& bytes) {
  std::uint64_t eight = 0;
  std::memcpy(&eight, bytes.data(), kStep);
  bytes = bytes.subspan(kStep);
  return eight;
}

std::uint32_t add(const Tables& tables, std::uint32_t crc, std::span<const std::byte> bytes) {
  while (bytes.size() >= kStep) {
    const std::uint64_t eight = take_eight(bytes) ^ crc;
    crc = 0;
    for (std::size_t i = 0; i < kStep; ++i)
      crc ^= tables[kStep - 1 - i][(eight >> (8 * i)) & 0xFF];
  }
  for (const std::byte byte : bytes)
    crc = (crc >> 8) ^ tables[0][(crc ^ static_cast<std::uint32_t>(byte)) & 0xFF];
  return crc;
}

#ifdef __x86_64__
/// Uses the CPU's CRC-32C instruction.
[[gnu::target("sse4.2")]] std::uint32_t add_by_instruction(std::uint32_t crc, std::span<const std::byte> bytes) {
  std::uint64_t wide = crc;
  while (bytes.size() >= kStep)
    wide = _mm_crc32_u64(wide, take_eight(bytes));
  crc = static_cast<std::uint32_t>(wide);
  for (const std::byte byte : bytes)
    crc = _mm_crc32_u8(crc, static_cast<unsigned char>(byte));
  return crc;
}
#endif

}  // namespace

std::uint32_t crc32(std::span<const std::byte> bytes, std::uint32_t before) {
  return ~add(kCrc32, ~before, bytes);
}

std::uint32_t crc32c(std::span<const std::byte> bytes) {
#ifdef __x86_64__
  if (__builtin_cpu_supports("sse4.2")) return ~add_by_instruction(~0u, bytes);
#endif
  return ~add(kCrc32c, ~0u, bytes);
}

}  // namespace corral::ondisk
