/// Lets another cluster manager on the same hosts, such as Corosync, choose between the equal sides of a partition.
/// Otherwise each could evict the side that the other keeps.
///
/// The tiebreaker is an executable of the host, so all its volumes choose alike. While it fails, the node reports half
/// its health. Every release compares that score after the sides' sizes (dlm/cluster/membership/arbitration.h).
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "base/log.h"
#include "base/process/program_runner.h"

namespace corral {

/// The path of this host's tiebreaker, or nothing.
std::string find_tiebreaker();

/// The inputs of the health that a node reports.
struct NodeStanding {
  std::uint8_t checked_health = 100;  ///< see health_check.h
  bool yields_ties = false;

  /// A healthy node stays above 0, which would count before the size of its side.
  std::uint8_t health() const {
    return yields_ties ? static_cast<std::uint8_t>((checked_health + 1) / 2) : checked_health;
  }
};

/// Runs the tiebreaker periodically, until the frame is destroyed. `tell` gets each change of `yields_ties`.
Task<void> follow_tiebreaker(Executor& executor, ProgramRunner& programs, std::string path,
                             std::function<void(bool)> tell, Logger log);

}  // namespace corral
