/// Strikes a simulated cluster with the faults of its swarm, at random moments, and heals each after a while.
#pragma once

#include <vector>

#include "base/async/task.h"
#include "base/random.h"
#include "test/sim/cluster/history.h"
#include "test/sim/cluster/swarm.h"

namespace corral::sim {

class Simulation;
class Host;

class Faults {
 public:
  explicit Faults(Simulation& simulation);
  /// Begins to strike.
  void begin();
  /// A client of the host was just told that something is safe: when a loss shows best what was not.
  void after_sync(Host& host);
  /// Strikes no more, and heals everything.
  void end();

 private:
  struct PathFault {
    LifeId life;
    std::uint64_t number;
  };

  Task<void> strike_now_and_then();
  void strike(FaultKind kind);
  Task<void> strike_at_once(FaultKind kind, Host& host);
  Host* pick_up();
  Task<void> resume_later(Host& host, Duration after);
  Task<void> heal_network_later(Duration after);
  Task<void> heal_path_later(Host& host, PathFault fault, Duration after);
  void heal_path(Host& host, PathFault fault);
  void split(bool one_way);
  void cut_off(Host& host);
  Task<void> lose_disk_later(Host& host, LifeId life, Duration after);
  void slow_connection();
  void lose_large_packets();
  void break_connection();
  void disturb_path(FaultKind kind);
  void begin_path_fault(Host& host, const SimulatedFault& fault, Duration lasts);
  void stall_disk();
  void cut_array();
  void lose_registrations();
  void cut_rack_power();
  void set_wall_clocks();
  Duration draw(Duration least, Duration most);

  Simulation& simulation_;
  Random random_;
  Random clocks_;  ///< of its own, so that how often clocks are set changes no other fault
  std::vector<PathFault> path_faults_;
  Time next_outage_{};
  Scope scope_;
};

}  // namespace corral::sim
