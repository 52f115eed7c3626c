/// The processes and containers that a scan of /proc has chosen to be killed.
///
/// A scan misses a process that forks and exits, so it only has to find one process of a container. The container is
/// then killed through its cgroup, like a service. Without a cgroup v2 of its own, it is killed as a process tree.
///
/// No runtime's naming scheme decides which cgroup that is. The candidates are the cgroup that the container has
/// mounted as the root of its hierarchy, and the process's own. A candidate is the container's only if each of its
/// processes has the container's root mount, or descends from a process that has. This spares a login session, a
/// runtime that leaves its containers in its own cgroup, and any cgroup with the caller or a Corral mount process.
#pragma once

#include <set>
#include <string>
#include <utility>

#include <sys/types.h>

#include "base/process/process_scan.h"

namespace corral {

class Victims {
 public:
  void add_process(const ScannedProcess& process);
  /// Adds the process with the rest of its container.
  void add_container(ProcessScan& scan, const ScannedProcess& process);
  /// Keeps the cgroups of an earlier scan whose processes have not exited yet, for the next scan cannot find them all.
  void add_remains_of(const Victims& earlier);

  bool empty() const { return processes_.empty() && groups_.empty(); }
  /// The processes that the scan has found.
  const std::set<pid_t>& processes() const { return processes_; }
  /// The directories of the containers' cgroups.
  const std::set<std::string>& groups() const { return groups_; }

  /// Does not wait for their exit, because a killed process may wait for its disk. It runs no more code meanwhile.
  void kill() const;

 private:
  bool add_group_of(ProcessScan& scan, const ScannedProcess& process);

  std::set<pid_t> processes_;
  std::set<std::string> groups_;
  std::set<pid_t> trees_;  ///< the containers' processes that are in none of `groups_`
  std::set<std::pair<std::string, std::uint64_t>> refused_;  ///< cgroups that are not this root mount's
};

}  // namespace corral
