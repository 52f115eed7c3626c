/// Scenario "paths": fencing between two hosts whose paths hang, fail, return as new nexuses and arrive late.
///
/// The victim's host has one mount, or two that share its key. They write all the time, and either may be killed. The
/// other host fences them, preferably while a REGISTER is in flight. Then the victim's next incarnation begins, on the
/// same paths. Reservations, the path gate and the fencing steps are the real ones; there is no filesystem.
///
/// Judges: no write lands once the key has been removed; no write fails before, unless a path broke during its
/// registration or the other mount died; every fence completes; a fenced host never removes the other host's key.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace corral::sim {

struct PathSimulationReport {
  std::optional<std::string> wrong;  ///< the first thing that was
  std::uint64_t writes = 0;
  std::uint64_t registrations = 0;       ///< of paths, while mounts were writing
  std::uint64_t late_registrations = 0;  ///< those that were executed after the fence
};

PathSimulationReport simulate_paths(std::uint64_t seed);

}  // namespace corral::sim
