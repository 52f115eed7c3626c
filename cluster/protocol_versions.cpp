#include "cluster/protocol_versions.h"

#include <fmt/format.h>

namespace corral::cluster {

std::string ProtocolVersions::describe() const {
  return older == 0 ? fmt::format("{}", newest) : fmt::format("{} to {}", oldest(), newest);
}

std::string no_common_version(const Speaker& joiner, const Speaker& member) {
  const bool too_old = joiner.versions.newest < member.versions.newest;
  return fmt::format(
      "node {0} has a Corral that is too {4} for node {2}: it supports cluster protocol version {1}, node {2} version "
      "{3}; {5}install the release of node {2} on node {0}",
      joiner.name, joiner.versions.describe(), member.name, member.versions.describe(), too_old ? "old" : "new",
      too_old ? "" : "upgrade the other nodes first, or ");
}

}  // namespace corral::cluster
