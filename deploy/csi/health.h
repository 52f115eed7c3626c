/// Whether this node can use its volumes, for kubelet's readiness probe, the monitor and the sidecars.
///
/// The sidecars call only the driver of their own node. They exit when they have lost its connection, and after their
/// restart they wait for Probe before they run for leader (ExitOnConnectionLoss() and ProbeForever() in csi-lib-utils).
/// So a node that lacks a volume *steps down*: it closes those connections, and reports that it is not ready.
///
/// A node that still has other volumes steps down only for a minute in every ten. Otherwise one volume that fails on
/// all nodes would stop the provisioning on the others.
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <string>

#include "deploy/csi/monitor_messages.h"
#include "deploy/csi/shared_volume.h"

namespace corral::csi {

/// Any thread may call it. Its threads run until the process exits.
class Health {
 public:
  /// Starts to check the volumes.
  void watch(std::map<std::string, SharedVolume>& volumes, const Logger& log);
  /// One for each volume that this node cannot use.
  std::vector<std::string> current_problems();
  NodeReport report();

  /// Waits a little for the first checks.
  bool may_provision();
  /// It grows each time that the node steps down.
  const std::atomic<unsigned>& step_downs() const { return step_downs_; }

 private:
  using Clock = std::chrono::steady_clock;
  struct Finding {
    std::optional<std::string> problem;               ///< none before the first check, and empty for a healthy volume
    std::optional<std::vector<std::string>> changed;  ///< SharedVolume::changed_fields()
    Clock::time_point when = Clock::now();

    std::string current_problem() const;
  };
  [[noreturn]] void check_forever(SharedVolume& volume);
  [[noreturn]] void step_down_when_due(const Logger& log);
  /// The caller holds the mutex.
  std::vector<std::string> problems() const;

  std::mutex mutex_;
  std::condition_variable checked_;
  std::map<std::string, Finding> findings_;
  std::optional<Clock::time_point> stepped_down_;
  std::atomic<unsigned> step_downs_ = 0;
};

}  // namespace corral::csi
