/// What a mount may be told about its node.
#pragma once

#include <chrono>
#include <cstdint>
#include <string>
#include <vector>

namespace corral {

/// See recovery_hook.h.
struct RecoveryHook {
  std::string path;  ///< empty: there is none
  std::chrono::seconds timeout{30};
  bool operator==(const RecoveryHook&) const = default;
};

/// What an administrator may say about this node; what is empty or 0 is found out or taken from the volume.
struct NodeSettings {
  std::string name;                    ///< the host's name
  std::vector<std::string> addresses;  ///< IPv4 or IPv6; else all that the host has, loopback excepted
  std::uint16_t port = 0;              ///< TCP; else the cluster's, or the next free one
  bool maps_files = false;  ///< its host may read and write files as block devices (fs/mount/host/mapped_files.h)
  RecoveryHook recovery_hook{};
  bool operator==(const NodeSettings&) const = default;
};

}  // namespace corral
