/// Cluster protocol versions and their negotiation. See "Versions" in docs/internals/SPEC.md.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace corral::cluster {

/// The newest version that this release supports. It covers all messages on all channels, and any new message or
/// new meaning of a field raises it (test/wire_versions.py).
constexpr std::uint32_t kProtocolVersion = 8;
/// How many earlier versions this release also supports. They include the last release's, so that a cluster can be
/// upgraded node by node.
constexpr std::uint8_t kOlderProtocols = 1;

/// A contiguous range of supported versions.
struct ProtocolVersions {
  std::uint32_t newest = kProtocolVersion;
  std::uint8_t older = kOlderProtocols;

  constexpr std::uint32_t oldest() const { return newest > older ? newest - older : 1; }
  constexpr bool contain(std::uint64_t version) const { return version >= oldest() && version <= newest; }
  /// "4", or "4 to 5".
  std::string describe() const;
  bool operator==(const ProtocolVersions&) const = default;
};

/// The newest version that both support. Both nodes compute the same result.
constexpr std::optional<std::uint32_t> common_version(const ProtocolVersions& one, const ProtocolVersions& other) {
  const std::uint32_t newest = one.newest < other.newest ? one.newest : other.newest;
  if (!one.contain(newest) || !other.contain(newest)) return std::nullopt;
  return newest;
}

/// A node's name and supported versions.
struct Speaker {
  std::string name;
  ProtocolVersions versions;
};
/// How a cluster gets from the older of two incompatible releases to the newer.
std::string upgrade_path(const ProtocolVersions& one, const ProtocolVersions& other);
/// The error for a joiner that has no version in common with a member.
std::string no_common_version(const Speaker& joiner, const Speaker& member);

}  // namespace corral::cluster
