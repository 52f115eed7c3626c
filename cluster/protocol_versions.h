/// The versions of the protocol between nodes, and which one two nodes take: section "Versions" of docs/SPEC.md.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace corral::cluster {

/// The newest that this program speaks; of all that nodes say to each other, on every channel.
constexpr std::uint32_t kProtocolVersion = 5;
/// How many versions before it this program speaks, too. It is 1, so that a cluster can be upgraded node by node.
constexpr std::uint8_t kOlderProtocols = 1;

/// Those that a node speaks, without a gap.
struct ProtocolVersions {
  std::uint32_t newest = kProtocolVersion;
  std::uint8_t older = kOlderProtocols;

  constexpr std::uint32_t oldest() const { return newest > older ? newest - older : 1; }
  constexpr bool contain(std::uint64_t version) const { return version >= oldest() && version <= newest; }
  /// "4", or "4 to 5".
  std::string describe() const;
  bool operator==(const ProtocolVersions&) const = default;
};

/// The newest that both speak: what they speak with each other. Either node finds the same.
constexpr std::optional<std::uint32_t> common_version(const ProtocolVersions& one, const ProtocolVersions& other) {
  const std::uint32_t newest = one.newest < other.newest ? one.newest : other.newest;
  if (!one.contain(newest) || !other.contain(newest)) return std::nullopt;
  return newest;
}

/// A node as far as its versions matter.
struct Speaker {
  std::string name;
  ProtocolVersions versions;
};
/// Why the joiner cannot be in a cluster with the member: they have no version in common.
std::string no_common_version(const Speaker& joiner, const Speaker& member);

}  // namespace corral::cluster
