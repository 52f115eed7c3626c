#include "dlm/cluster/program_version.h"

#include <fmt/format.h>

#include "dlm/cluster/protocol_versions.h"

namespace corral::cluster {

std::string release_version() {
  return CORRAL_VERSION;
}

std::string program_version(const std::string& program) {
  return fmt::format("{} " CORRAL_VERSION " (protocol between nodes: {})", program, ProtocolVersions{}.describe());
}

}  // namespace corral::cluster
