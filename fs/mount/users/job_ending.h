/// Finds and kills the processes of the jobs that a loss has hit. docs/reference/fence-and-crash.md has the rules.
///
/// All functions scan /proc, so do not call them on the event loop thread.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/process/process_scan.h"
#include "fs/fuse/loss/lost_writers.h"

namespace corral {

enum class Lost : std::uint8_t { changes, lock, descriptor };
/// A loss is only possible while the node cannot find out whether it was fenced.
enum class Certainty : std::uint8_t { known, possible };

struct Hit {
  Job job;
  Lost what = Lost::changes;
};

/// This does no I/O.
std::vector<Hit> hits_of_losers(const LostWriters& writers);

struct JobProcess {
  pid_t process = 0;
  std::string name;
  std::uint32_t uid = 0;
  Lost what = Lost::changes;
  pid_t loser = 0;  ///< the process of its job that has had the loss
  Certainty certainty = Certainty::known;

  /// "it lost a file lock", or "process 12 of its job may have lost changes".
  std::string reason() const;
};

struct JobProcesses {
  std::vector<JobProcess> members;
  /// These have had a loss themselves, but are never killed: init, and the processes that have started this mount.
  std::vector<JobProcess> spared;
  std::uint64_t seen_at = 0;  ///< in clock ticks since the boot
};

/// By PID, a time at which the process existed.
using SeenProcesses = std::map<std::uint32_t, std::uint64_t>;

JobProcesses find_job_processes(const std::vector<Hit>& hits, const SeenProcesses& killed_before = {});
/// Sends SIGKILL to the members, and does not wait for their exit. One loss may hit a job in several calls.
/// `killed_before` has the victims of the earlier ones, so that their managers are spared again.
JobProcesses end_jobs(const std::vector<Hit>& hits, const SeenProcesses& killed_before = {},
                      Certainty certainty = Certainty::known);

std::vector<NamedProcess> still_running(const SeenProcesses& processes);

}  // namespace corral
