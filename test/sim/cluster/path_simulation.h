/// Scenario "paths": fencing between two hosts whose paths hang, fail, reconnect as new nexuses and appear late.
///
/// The victim's host has one mount, or two that share its key. The mounts write continuously, and either may be killed.
/// The other host fences them, preferably while a REGISTER is in flight. The victim's next incarnation then starts on
/// the same paths. Reservations, the path gate and the fencing steps are production code. There is no filesystem.
///
/// The scenario checks that:
///
/// - no write lands after the key is removed;
/// - no write fails before that, unless a path broke during its registration or the other mount died;
/// - every fence completes;
/// - a fenced host never removes the other host's key.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace corral::sim {

struct PathSimulationReport {
  std::optional<std::string> wrong;  ///< the first violation
  std::uint64_t writes = 0;
  std::uint64_t registrations = 0;       ///< paths registered while mounts were writing
  std::uint64_t late_registrations = 0;  ///< those that were executed after the fence
};

PathSimulationReport simulate_paths(std::uint64_t seed);

}  // namespace corral::sim
