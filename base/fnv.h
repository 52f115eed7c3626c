/// FNV-1a. The hash is identical in every build and on every host, so it can be stored on disk and compared between
/// nodes.
#pragma once

#include <cstdint>
#include <string_view>

namespace corral {

constexpr std::uint64_t fnv1a(std::string_view text, std::uint64_t seed = 0) {
  std::uint64_t hash = 0xCBF2'9CE4'8422'2325 ^ seed;
  for (const char c : text)
    hash = (hash ^ static_cast<std::uint8_t>(c)) * 0x100'0000'01B3;
  return hash;
}

}  // namespace corral
