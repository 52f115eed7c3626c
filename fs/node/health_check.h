/// The cluster's health program, run on this node again and again: what it says of the node counts when the nodes stop
/// hearing each other and only some may go on (dlm/cluster/membership/arbitration.h). It never takes a node out by
/// itself.
///
/// Exit status 0: the node is sound; a number from 0 to 100 on the first line of output says how much so. Anything
/// else, and taking longer than the interval, is a failure. After as many failures in a row as the settings say the
/// health is 0, until the program succeeds again. A program that is refused (base/process/trusted_program.h) has failed
/// too.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "base/async/sync.h"
#include "base/log.h"
#include "base/process/program_runner.h"
#include "dlm/cluster/area/area_format.h"

namespace corral {

/// What a run says: 0 to 100; none where it failed.
std::optional<std::uint8_t> health_of(const ProgramRun& run);

class HealthCheck {
 public:
  /// `tell` gets the health whenever it changes; it is 100 before the first run has ended. All outlive the check.
  HealthCheck(Executor& executor, ProgramRunner& programs, cluster::HealthSettings settings,
              std::function<void(std::uint8_t)> tell, Logger log);

  /// Goes on until its frame is destroyed. It is idle while there is no program.
  Task<void> run();
  /// A run in progress no longer counts. Another program starts from a health of 100.
  void set_settings(const cluster::HealthSettings& settings);

 private:
  Task<void> run_once();
  void failed(const std::string& why);
  void change(std::uint8_t health, const std::string& why);

  Executor& executor_;
  ProgramRunner& programs_;
  cluster::HealthSettings settings_;
  std::function<void(std::uint8_t)> tell_;
  Logger log_;
  Event changed_{executor_};  ///< the settings, since the last run began
  std::uint8_t health_ = 100;
  std::uint32_t failures_ = 0;  ///< in a row
};

}  // namespace corral
