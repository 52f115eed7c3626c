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

constexpr std::uint32_t kCastagnoli = 0x82F63B78;

/// Advances a CRC by one zero bit. `polynomial` is bit-reversed.
constexpr std::uint32_t shift_bit(std::uint32_t crc, std::uint32_t polynomial) {
  return (crc >> 1) ^ ((crc & 1) != 0 ? polynomial : 0);
}

consteval Tables tables_for(std::uint32_t polynomial) {
  Tables tables{};
  for (std::uint32_t byte = 0; byte < 256; ++byte) {
    std::uint32_t crc = byte;
    for (int bit = 0; bit < 8; ++bit)
      crc = shift_bit(crc, polynomial);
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
constexpr Tables kCrc32c = tables_for(kCastagnoli);

std::uint64_t eight_at(const std::byte* bytes) {
  std::uint64_t eight = 0;
  std::memcpy(&eight, bytes, kStep);
  return eight;
}

std::uint64_t take_eight(std::span<const std::byte>& bytes) {
  const std::uint64_t eight = eight_at(bytes.data());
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
constexpr std::size_t kLaneBytes = 320;

/// tables[n][b] is what byte n of a CRC, with the value b, becomes after a lane of zeros. A CRC is linear.
constexpr auto kAfterLane = [] {
  std::array<std::array<std::uint32_t, 256>, 4> tables{};
  for (std::uint32_t bit = 0; bit < 32; ++bit) {
    std::uint32_t crc = std::uint32_t{1} << bit;
    for (std::size_t i = 0; i < kLaneBytes; ++i)
      crc = (crc >> 8) ^ kCrc32c[0][crc & 0xFF];
    for (std::uint32_t byte = 0; byte < 256; ++byte)
      if ((byte >> bit % 8 & 1) != 0) tables[bit / 8][byte] ^= crc;
  }
  return tables;
}();

std::uint64_t after_lane(std::uint64_t crc) {
  return kAfterLane[0][crc & 0xFF] ^ kAfterLane[1][crc >> 8 & 0xFF] ^ kAfterLane[2][crc >> 16 & 0xFF] ^
         kAfterLane[3][crc >> 24 & 0xFF];
}

/// Uses the CPU's CRC-32C instruction. It takes three cycles and can start in each, so three lanes run side by side.
[[gnu::target("sse4.2")]] std::uint32_t add_by_instruction(std::uint32_t crc, std::span<const std::byte> bytes) {
  std::uint64_t wide = crc;
  for (; bytes.size() >= 3 * kLaneBytes; bytes = bytes.subspan(3 * kLaneBytes)) {
    std::uint64_t second = 0;
    std::uint64_t third = 0;
    for (const std::byte* at = bytes.data(); at != bytes.data() + kLaneBytes; at += kStep) {
      wide = _mm_crc32_u64(wide, eight_at(at));
      second = _mm_crc32_u64(second, eight_at(at + kLaneBytes));
      third = _mm_crc32_u64(third, eight_at(at + 2 * kLaneBytes));
    }
    wide = after_lane(after_lane(wide) ^ second) ^ third;
  }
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

std::uint32_t crc32c(std::span<const std::byte> bytes, std::uint32_t before) {
#ifdef __x86_64__
  if (__builtin_cpu_supports("sse4.2")) return ~add_by_instruction(~before, bytes);
#endif
  return ~add(kCrc32c, ~before, bytes);
}

std::optional<std::size_t> find_crc32c_bit(std::uint32_t difference, std::size_t message_bytes) {
  std::uint32_t effect = 1;
  for (std::size_t bits = 8 * message_bytes; bits > 0; --bits) {
    effect = shift_bit(effect, kCastagnoli);
    if (effect == difference) return bits - 1;
  }
  return std::nullopt;
}

}  // namespace corral::ondisk
