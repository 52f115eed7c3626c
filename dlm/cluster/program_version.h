/// The output of --version.
#pragma once

#include <string>

namespace corral::cluster {

/// "0.1.0". A package adds its commit time.
std::string release_version();

/// "mount.corral 0.1.0 (protocol between nodes: 4)"
std::string program_version(const std::string& program);

}  // namespace corral::cluster
