#include "fs/mount/users/job_ending.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <csignal>
#include <optional>
#include <set>
#include <span>
#include <thread>
#include <tuple>

#include <fmt/format.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "base/first_line.h"
#include "base/process/descendants.h"
#include "base/process/process_state.h"
#include "fs/fuse/kernel/caller_process.h"

namespace corral {

namespace {
/// A process in exec(2) may be waiting for this mount, and its start time cannot be read until then.
bool has_run_since(std::uint32_t process, std::uint64_t seen_at) {
  if (is_in_exec(process)) return true;
  const std::optional<std::uint64_t> started = start_of_process(process);
  return started && *started <= seen_at;
}

/// Whether a POSIX shell's command line names a script or has -c. Such a shell reads no commands from its terminal,
/// even with -i or -m.
bool runs_script(const std::vector<std::string>& words) {
  static constexpr std::array<std::string_view, 7> kShells{"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"};
  if (words.empty()) return false;
  std::string_view name = words.front();
  name.remove_prefix(name.find_last_of("/-") + 1);
  if (std::ranges::count(kShells, name) == 0) return false;
  for (std::size_t i = 1; i < words.size(); ++i) {
    const std::string& word = words[i];
    if (!word.starts_with('-') && !word.starts_with('+')) return true;
    if (word.starts_with("--")) {
      if (word == "--rcfile" || word == "--init-file" || word == "--emulate") ++i;
      continue;
    }
    // With -s the operands are only positional parameters.
    if (word.contains('s')) return false;
    if (word.ends_with('o') || word.ends_with('O')) ++i;
  }
  return false;
}

/// One listing of /proc, and the members of jobs in it.
class JobSearch {
 public:
  JobSearch(const std::vector<Hit>& hits, const SeenProcesses& killed_before) : killed_before_(killed_before) {
    for (const pid_t pid : list_processes()) {
      std::optional<ProcessIdentity> identity = identify_process(static_cast<std::uint32_t>(pid));
      if (!identity) continue;
      children_.emplace(identity->parent, identity->process);
      groups_.emplace(identity->group, identity->process);
      if (identity->process == identity->group) group_leaders_.emplace(identity->session, identity->process);
      processes_.emplace(pid, Process{*std::move(identity), cgroup_of_process(static_cast<std::uint32_t>(pid))});
    }
    found_.seen_at = ticks_since_boot();
    for (const Process* next = find(static_cast<std::uint32_t>(getpid())); next != nullptr; next = find(next->parent))
      if (!vital_.insert(next->process).second) break;
    for (const Hit& hit : hits)
      for (const Job::Member& member : hit.job.members)
        in_some_job_.insert(member.process);
    // A process's own loss is the best reason to give for it.
    for (const Hit& hit : hits)
      add_loser(hit);
    for (const Hit& hit : hits)
      add_rest(hit);
    add_descendants();
  }

  JobProcesses result() && { return std::move(found_); }

 private:
  struct Process : ProcessIdentity {
    std::uint64_t cgroup = 0;
  };

  const Process* find(std::uint32_t pid) const {
    const auto found = processes_.find(pid);
    return found != processes_.end() ? &found->second : nullptr;
  }

  const Process* find_running(const Job::Member& member) const {
    const Process* process = find(member.process);
    return process != nullptr && has_run_since(member.process, member.seen_at) ? process : nullptr;
  }

  /// The end of a mount's ancestor would end its unit or container, and the mount for everybody.
  bool is_vital(const Process& process) const {
    return process.process == 1 || vital_.contains(process.process) ||
           serves_a_mount(static_cast<pid_t>(process.process));
  }

  /// A shell with job control leads a process group, ignores SIGTSTP, and has a terminal. So does a script under
  /// `bash -i`.
  static bool is_login_shell(const Process& process) {
    constexpr std::size_t kTerminalField = 4;
    return process.has_job_control() && !is_in_exec(process.process) &&
           number_in_stat_of(process.process, kTerminalField) != 0 &&
           !runs_script(words_of_process(static_cast<int>(process.process), "cmdline"));
  }

  bool is_bystander(const Process& process) const { return is_vital(process) || is_login_shell(process); }

  static JobProcess describe(const Process& process, Lost what, std::uint32_t loser) {
    return {static_cast<pid_t>(process.process), process.name, process.uid, what, static_cast<pid_t>(loser)};
  }

  void add(const Process& process, Lost what, std::uint32_t loser) {
    if (added_.insert(process.process).second && has_run_since(process.process, found_.seen_at))
      found_.members.push_back(describe(process, what, loser));
  }

  void add_loser(const Hit& hit) {
    constexpr std::uint64_t kKernelThread = 0x200000;  // PF_KTHREAD
    const Process* loser = find_running(hit.job.members.front());
    if (loser == nullptr || serves_a_mount(static_cast<pid_t>(loser->process))) return;
    if (!is_in_exec(loser->process) &&
        (number_in_stat_of(loser->process, process_field::kFlags) & kKernelThread) != 0) {
      vital_.insert(loser->process);
    } else if (!is_vital(*loser)) {
      add(*loser, hit.what, loser->process);
    } else if (added_.insert(loser->process).second) {
      found_.spared.push_back(describe(*loser, hit.what, loser->process));
    }
  }

  /// A script learns from the exit status that its background command was killed. If it has other commands running, it
  /// is their manager, and they have lost nothing.
  bool manages_others(std::uint32_t script) const {
    const auto [begin, end] = children_.equal_range(script);
    return std::any_of(begin, end, [this](const auto& child) { return !in_some_job_.contains(child.second); });
  }

  bool was_killed(const Job::Member& member) const {
    const auto killed = killed_before_.find(member.process);
    return killed != killed_before_.end() && killed->second >= member.seen_at;
  }

  /// Whether the job continues from a running member to its parent.
  bool includes_parent(const Process& process, const Job::Member& member, const Job::Member& parent) const {
    if (is_login_shell(process) || (member.is_background && manages_others(parent.process))) return false;
    // A scheduler's child looks like a worker until its exec(2). Release 0.4.0 has recorded no sessions.
    return member.session == parent.session ||
           (!is_in_exec(process.process) && is_forked_without_exec(process.process));
  }

  /// Adds the ancestors, and the process groups, in which the job's orphans are.
  void add_rest(const Hit& hit) {
    const Job& job = hit.job;
    const std::uint32_t loser = job.members.front().process;
    std::size_t count = 0;
    for (bool continues = true; continues && count < job.members.size(); ++count) {
      const Job::Member& member = job.members[count];
      const Process* process = find_running(member);
      if (process == nullptr) {
        // The search that killed it has decided about its ancestors, while it could still look at the process.
        const bool has_told_manager = member.has_failed && member.is_background && count + 1 < job.members.size() &&
                                      manages_others(job.members[count + 1].process);
        continues = !was_killed(member) && !has_told_manager;
        continue;
      }
      if (count == 0 ? is_vital(*process) : is_bystander(*process)) break;
      if (count != 0 && member.session != 0 && (process->uid != job.uid || !job.may_share_cgroup(process->cgroup)))
        break;
      add(*process, hit.what, loser);
      continues = count + 1 < job.members.size() && includes_parent(*process, member, job.members[count + 1]);
    }
    const std::uint32_t outer_group = count < job.members.size() ? job.members[count].group : job.outer_group;
    for (const Job::Member& member : std::span(job.members).first(count))
      if (member.group != 0 && member.group != outer_group) add_group(hit, member);
    const std::span<const Job::Member> members = std::span(job.members).first(count);
    if (count != 0 && members.back().group != outer_group && !may_have_had_login_shell(members))
      add_orphaned_groups(hit, members.back());
  }

  /// Once a login shell has exited, its other commands are orphans too.
  bool may_have_had_login_shell(std::span<const Job::Member> members) const {
    return std::ranges::any_of(members, [this](const Job::Member& member) {
      return member.has_job_control && find_running(member) == nullptr;
    });
  }

  /// timeout(1) leads a group of its own, so only the session links it to the script once its parent has exited. If the
  /// script does not lead that session, only what was started after the job's request counts.
  void add_orphaned_groups(const Hit& hit, const Job::Member& script) {
    if (script.session == 0 || is_reused(script.session, script.seen_at)) return;
    const auto [begin, end] = group_leaders_.equal_range(script.session);
    for (auto entry = begin; entry != end; ++entry) {
      const Process& leader = *find(entry->second);
      const Process* parent = find(leader.parent);
      const bool is_orphan =
          leader.process != leader.session && (parent == nullptr || parent->session != leader.session);
      if (is_orphan && (script.process == script.session || !has_run_since(leader.process, script.seen_at - 1)))
        add_group(hit, {.group = leader.group, .session = leader.session, .seen_at = found_.seen_at});
    }
  }

  /// Only a new leader can reuse the number of a group or session.
  bool is_reused(std::uint32_t number, std::uint64_t seen_at) const {
    return find(number) != nullptr && !is_in_exec(number) && start_of_process(number).value_or(0) > seen_at;
  }

  void add_group(const Hit& hit, const Job::Member& member) {
    const auto [begin, end] = groups_.equal_range(member.group);
    if (begin == end || !searched_groups_.emplace(member.group, hit.job.uid, hit.job.cgroup, member.seen_at).second)
      return;
    if (is_reused(member.group, member.seen_at)) return;
    const auto owns_group = [this](const auto& entry) {
      const Process& process = *find(entry.second);
      return !serves_a_mount(static_cast<pid_t>(process.process)) && is_bystander(process);
    };
    if (std::any_of(begin, end, owns_group)) return;
    for (auto entry = begin; entry != end; ++entry) {
      const Process& process = *find(entry->second);
      if (process.uid == hit.job.uid && process.session == member.session && hit.job.may_share_cgroup(process.cgroup) &&
          !is_vital(process))
        add(process, hit.what, hit.job.members.front().process);
    }
  }

  /// A child may do the work for which its parent holds a lock (flock -o). What sshd, cron or a container runtime has
  /// started for others has a session of its own, and another user or cgroup.
  void add_descendants() {
    for (std::size_t next = 0; next < found_.members.size(); ++next) {
      const JobProcess member = found_.members[next];
      const Process& parent = *find(static_cast<std::uint32_t>(member.process));
      const auto [begin, end] = children_.equal_range(parent.process);
      for (auto entry = begin; entry != end; ++entry) {
        const Process& child = *find(entry->second);
        const bool belongs =
            child.session == parent.session || (child.uid == parent.uid && child.cgroup == parent.cgroup);
        if (belongs && !is_bystander(child)) add(child, member.what, static_cast<std::uint32_t>(member.loser));
      }
    }
  }

  const SeenProcesses& killed_before_;
  std::map<std::uint32_t, Process> processes_;
  std::multimap<std::uint32_t, std::uint32_t> children_;
  std::multimap<std::uint32_t, std::uint32_t> groups_;
  std::multimap<std::uint32_t, std::uint32_t> group_leaders_;  ///< by session
  std::set<std::uint32_t> vital_;
  std::set<std::uint32_t> in_some_job_;
  std::set<std::tuple<std::uint32_t, std::uint32_t, std::uint64_t, std::uint64_t>> searched_groups_;
  std::set<std::uint32_t> added_;
  JobProcesses found_;
};

/// The start time is checked after the pidfd is open, so a later process that reuses the PID gets no signal.
void send_signal(pid_t process, std::uint64_t seen_at, int signal) {
  const FileDescriptor handle(static_cast<int>(syscall(SYS_pidfd_open, process, 0)));
  if (handle && has_run_since(static_cast<std::uint32_t>(process), seen_at))
    syscall(SYS_pidfd_send_signal, handle.get(), signal, nullptr, 0);
}

bool is_in_state(pid_t process, char state) {
  return process_status(std::to_string(process)).contains(fmt::format("\nState:\t{}", state));
}

/// su, runuser and nsenter stop themselves when their child stops, and would never see its death. They may be nested,
/// and one that has seen a stop is running until it has stopped.
void continue_ancestors(const std::set<pid_t>& ancestors, std::uint64_t seen_at) {
  constexpr int kMostLooks = 200;
  for (int look = 0; look < kMostLooks; ++look) {
    bool is_settled = true;
    for (const pid_t ancestor : ancestors) {
      const bool is_running = is_in_state(ancestor, 'R');
      const bool is_stopped = is_in_state(ancestor, 'T');
      if (is_stopped) send_signal(ancestor, seen_at, SIGCONT);
      is_settled &= !is_running && !is_stopped;
    }
    if (is_settled) return;
    std::this_thread::sleep_for(std::chrono::milliseconds(2));
  }
}
}  // namespace

std::vector<Hit> hits_of_losers(const LostWriters& writers) {
  std::vector<Hit> hits;
  for (Job& job : writers.losers())
    hits.push_back({std::move(job), Lost::changes});
  return hits;
}

std::string JobProcess::reason() const {
  const char* lost = what == Lost::changes ? "changes"
                     : what == Lost::lock  ? "a file lock"
                                           : "a descriptor for writing";
  return fmt::format("{} {} {}", loser == process ? "it" : fmt::format("process {} of its job", loser),
                     certainty == Certainty::known ? "lost" : "may have lost", lost);
}

JobProcesses find_job_processes(const std::vector<Hit>& hits, const SeenProcesses& killed_before) {
  return hits.empty() ? JobProcesses() : JobSearch(hits, killed_before).result();
}

/// All are stopped first. A script must not see its command die, and a child that is forked after the listing could not
/// be found once its parent is dead.
JobProcesses end_jobs(const std::vector<Hit>& hits, const SeenProcesses& killed_before, Certainty certainty) {
  constexpr int kMostListings = 100;
  JobProcesses ended;
  std::map<pid_t, std::uint64_t> stopped;
  std::set<pid_t> ancestors;
  bool found_more = true;
  for (int listing = 0; found_more && listing < kMostListings; ++listing) {
    JobProcesses found = find_job_processes(hits, killed_before);
    found_more = false;
    for (const JobProcess& member : found.members) {
      if (!stopped.emplace(member.process, found.seen_at).second) continue;
      found_more = true;
      for (auto parent = parent_of_process(member.process);
           parent > 1 && !serves_a_mount(parent) && !is_in_state(parent, 'T') && ancestors.insert(parent).second;)
        parent = parent_of_process(parent);
      // A parent outside this PID namespace, such as nsenter, could not be continued.
      if (parent_of_process(member.process) != 0) send_signal(member.process, found.seen_at, SIGSTOP);
      ended.members.push_back(member);
    }
    ended.spared = std::move(found.spared);
    ended.seen_at = found.seen_at;
  }
  for (const auto& [process, seen_at] : stopped)
    send_signal(process, seen_at, SIGKILL);
  continue_ancestors(ancestors, ended.seen_at);
  for (std::vector<JobProcess>* processes : {&ended.members, &ended.spared})
    for (JobProcess& process : *processes)
      process.certainty = certainty;
  return ended;
}

std::vector<NamedProcess> still_running(const SeenProcesses& processes) {
  std::vector<NamedProcess> running;
  for (const auto& [process, seen_at] : processes)
    if (has_run_since(process, seen_at))
      running.push_back({static_cast<pid_t>(process), first_line(fmt::format("/proc/{}/comm", process))});
  return running;
}

}  // namespace corral
