/// Finds the job behind a request in /proc: the calling process, and the scripts and wrappers that have run it.
/// A command such as cp has usually exited when its changes are lost, so its job is looked up while it runs.
#pragma once

#include <csignal>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

namespace corral {

/// What /proc/ID/status says of a thread's process. Reading that file never waits for an exec(2).
struct ProcessIdentity {
  std::uint32_t process = 0;
  std::uint32_t parent = 0;
  std::uint32_t group = 0;
  std::uint32_t session = 0;
  std::uint32_t uid = 0;  ///< the real one
  std::uint64_t ignored_signals = 0;
  bool is_in_container = false;  ///< in a PID namespace below this process's
  std::string name;

  bool ignores(int signal) const { return (ignored_signals >> (signal - 1) & 1) != 0; }
  bool has_job_control() const { return process == group && ignores(SIGTSTP); }
};
/// Empty if the thread has exited, or is outside this PID namespace.
std::optional<ProcessIdentity> identify_process(std::uint32_t thread);

/// A hash of /proc/ID/cgroup, or 0 if there is no such process. The read may wait for a migration between cgroups.
std::uint64_t cgroup_of_process(std::uint32_t process);
std::vector<std::uint64_t> cgroups_of_processes(const std::vector<std::uint32_t>& processes);
using ReadCgroups = std::function<decltype(cgroups_of_processes)>;

struct Job {
  struct Member {
    std::uint32_t process = 0;
    std::uint32_t group = 0;
    std::uint32_t session = 0;
    /// A shell without job control has started it with `&`, outside a container.
    bool is_background = false;
    /// In clock ticks since the boot. A process with this PID that has started later is another one.
    std::uint64_t seen_at = 0;
    /// It leads a process group and ignores SIGTSTP, as a login shell does.
    bool has_job_control = false;
    /// A signal has killed it in a request, which its exit status shows.
    bool has_failed = false;
  };
  /// The caller, and then its ancestors while they have its real UID, cgroup and session. The parent of a worker that
  /// was forked without exec(2) may have another session, as PostgreSQL's postmaster does.
  std::vector<Member> members;
  std::uint32_t uid = 0;
  std::uint64_t cgroup = 0;       ///< 0 if it is unknown
  std::uint32_t outer_group = 0;  ///< the process group of the nearest ancestor that is no member
  std::uint32_t parent = 0;       ///< the caller's

  /// Whether a new lookup for this process would find the same job.
  bool describes(const ProcessIdentity& caller) const;
  bool may_share_cgroup(std::uint64_t other) const { return cgroup == 0 || other == 0 || other == cgroup; }
};

/// `is_waiting` is false for a request that may be asynchronous. On the event loop, `read_cgroups` must not wait for
/// long (cgroup_reader.h).
Job find_job(const ProcessIdentity& caller, bool is_waiting, const ReadCgroups& read_cgroups = cgroups_of_processes);

}  // namespace corral
