#include "dlm/cluster/protocol_versions.h"

#include <algorithm>

#include <fmt/format.h>

namespace corral::cluster {

std::string ProtocolVersions::describe() const {
  return older == 0 ? fmt::format("{}", newest) : fmt::format("{} to {}", oldest(), newest);
}

std::string upgrade_path(const ProtocolVersions& one, const ProtocolVersions& other) {
  constexpr std::uint32_t kProtocolOfRelease030 = 6;
  const std::uint32_t older = std::min(one.newest, other.newest);
  std::string_view steps = "their next release";
  if (older == kProtocolOfRelease030) steps = "release 0.4.0";
  if (older < kProtocolOfRelease030) steps = "release 0.3.0 and then 0.4.0";
  return fmt::format("upgrade all older nodes to {} first, or unmount the volume everywhere and upgrade all nodes",
                     steps);
}

std::string no_common_version(const Speaker& joiner, const Speaker& member) {
  const bool too_old = joiner.versions.newest < member.versions.newest;
  return fmt::format(
      "node {0} has a Corral that is too {4} for node {2}: it supports cluster protocol version {1}, node {2} version "
      "{3}; {5}",
      joiner.name, joiner.versions.describe(), member.name, member.versions.describe(), too_old ? "old" : "new",
      too_old ? fmt::format("install the release of node {} on node {}", member.name, joiner.name)
              : upgrade_path(joiner.versions, member.versions));
}

}  // namespace corral::cluster
