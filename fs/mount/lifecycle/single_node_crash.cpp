#include "fs/mount/lifecycle/single_node_crash.h"

#include <algorithm>
#include <chrono>
#include <csignal>
#include <cstring>
#include <future>

#include <poll.h>

#include "base/ondisk/field_table.h"
#include "fs/mount/events/event_hooks.h"
#include "fs/mount/lifecycle/own_event.h"
#include "fs/mount/lifecycle/single_node_return.h"
#include "fs/mount/users/kernel_locks.h"
#include "fs/mount/users/lock_holders.h"
#include "fs/mount/users/loss_report.h"

namespace corral {

namespace {
/// A scan of /proc may wait for a process that waits for the mount. The abort then ends that wait, and the holders see
/// errors before they are killed.
constexpr std::chrono::seconds kLongestScan{10};

std::vector<Hit> find_writers(dev_t mount, const LossRecord& record, const LostWriters& writers) {
  constexpr std::size_t kInodeWord = 4;  // docs/internals/SPEC.md
  std::set<BlockNo> files;
  record.read(LossRecord::Kind::opener,
              [&files](LossRecord::Key, const LossRecord::Value& value) { files.emplace(value[kInodeWord]); });
  return find_descriptor_holders(mount, {files.begin(), files.end()}, writers.opening_users(files));
}

class CrashedMount {
 public:
  CrashedMount(const MountArguments& arguments, const NotedMount& mount, std::vector<FileDescriptor> predecessors,
               const SupervisorLink& supervisor, const Logger& log)
      : arguments_(arguments),
        number_(mount.number),
        predecessors_(std::move(predecessors)),
        supervisor_(supervisor),
        log_(log),
        locks_(mount, log),
        superblock_(arguments.device, arguments.security_contexts()) {}

  /// The next mount can take over the record when this has returned.
  void end(Result<SharedTable> table, const std::string& death) {
    JobProcesses ended;
    if (table)
      ended = end_hit_jobs(*std::move(table));
    else
      log_.error("{}: cannot tell which jobs have lost changes: {}", arguments_.directory, table.error().describe());
    supervisor_.abort();
    log_.error("{}: {}; its files give errors until the volume is mounted again", arguments_.directory, death);
    report(ended, death);
  }

  Result<ReturnAttempt> await() {
    return await_return(arguments_, number_, superblock_, [this] { return obstacle(); }, log_);
  }

 private:
  JobProcesses end_hit_jobs(SharedTable table) {
    using Writers = MountArguments::LostWriters;
    LossRecord record;
    record.use(std::move(table));
    LostChanges losses(record);
    losses.restore();
    losses.lose();
    JobProcesses ended;
    // These jobs may be about to delete their sources, so they do not wait for the scan.
    if (arguments_.lost_writers == Writers::kill) {
      ended = end_jobs(hits_of_losers(losses.writers()));
      losses.writers().forget_losers();
    }
    std::vector<Hit> writers = hits_of_losers(losses.writers());
    std::future<std::vector<Hit>> holders = std::async(std::launch::async | std::launch::deferred, [&] {
      std::vector<Hit> hits = locks_.look().hits;
      if (!arguments_.end_lock_holders) hits.clear();
      std::ranges::move(find_writers(number_, record, losses.writers()),
                        std::back_inserter(arguments_.lost_writers == Writers::kill ? hits : writers));
      return hits;
    });
    // The abort also stops the mapped devices, which write to a volume that is no longer claimed.
    if (arguments_.node.maps_files || holders.wait_for(kLongestScan) != std::future_status::ready) supervisor_.abort();
    SeenProcesses killed;
    for (const JobProcess& member : ended.members)
      killed.emplace(member.process, ended.seen_at);
    const JobProcesses further = end_jobs(holders.get(), killed);
    const auto add_new = [](const std::vector<JobProcess>& from, std::vector<JobProcess>& to) {
      for (const JobProcess& one : from)
        if (std::ranges::count(to, one.process, &JobProcess::process) == 0) to.push_back(one);
    };
    add_new(further.members, ended.members);
    add_new(further.spared, ended.spared);
    if (arguments_.lost_writers == Writers::wait) {
      const JobProcesses jobs = find_job_processes(writers);
      for (const JobProcess& member : jobs.members)
        awaited_.emplace(member.process, jobs.seen_at);
    }
    return ended;
  }

  /// Returns when the hooks have run.
  void report(const JobProcesses& ended, const std::string& death = {}) {
    log_ended(ended, arguments_.directory, log_);
    EventLoop loop;
    EventHooks hooks(loop, arguments_.event_hooks, log_);
    if (!death.empty()) hooks.run("crashed", log_own_event(arguments_, log_, "crashed", death, {}));
    for (const nlohmann::json& event : events_about(ended.members))
      hooks.run("killed", log_own_event(arguments_, log_, "killed", event["detail"], event));
    loop.run_until_done(hooks.finished());
  }

  /// A process that was waiting for a lock has got it when the holder was killed.
  std::string obstacle() {
    const KernelLocks::Found found = locks_.look();
    if (arguments_.end_lock_holders && !found.hits.empty()) report(end_jobs(found.hits));
    if (found.is_locked || !found.openers.empty())
      return fmt::format("these processes have files of the dead mount open{}: {}", found.is_locked ? " or locked" : "",
                         describe_holders(found.openers));
    if (const std::vector<NamedProcess> writers = still_running(awaited_); !writers.empty())
      return "these processes have lost changes or a descriptor for writing: " + describe_holders(writers);
    for (const FileDescriptor& pidfd : predecessors_)
      if (pollfd exited{pidfd.get(), POLLIN, 0}; poll(&exited, 1, 0) == 0) return "the crashed process has not exited";
    return {};
  }

  const MountArguments& arguments_;
  dev_t number_ = 0;
  std::vector<FileDescriptor> predecessors_;
  const SupervisorLink& supervisor_;
  const Logger& log_;
  KernelLocks locks_;
  DeadSuperblock superblock_;
  std::map<std::uint32_t, std::uint64_t> awaited_;  ///< as for still_running()
};

Result<ReturnAttempt> end_and_await(const MountArguments& arguments, std::unique_ptr<Inheritance> inheritance,
                                    const SupervisorLink& supervisor, const Logger& log) {
  const std::string death = describe_crash(inheritance->crash().value_or(Inheritance::Crash()).signal);
  const SavedMount& saved = inheritance->saved();
  CrashedMount mount(arguments,
                     {.number = saved.kernel.number,
                      .volume = ondisk::describe_uuid(std::as_bytes(std::span(saved.volume.uuid))),
                      .device = arguments.device},
                     inheritance->predecessors(), supervisor, log);
  Result<SharedTable> table = SharedTable::open(inheritance->descriptor("losses"));
  // This closes the connection here. The supervisor still has it.
  inheritance.reset();
  mount.end(std::move(table), death);
  return mount.await();
}
}  // namespace

/// The searches have started threads, and a new mount must fork before it starts any. So it gets a new program image.
void replace_crashed_mount(const MountArguments& arguments, const std::vector<std::string>& command_line,
                           std::unique_ptr<Inheritance> inheritance, const SupervisorLink& supervisor,
                           const Logger& log, const std::function<void()>& flush_log) {
  // A hook need not read its input.
  static_cast<void>(std::signal(SIGPIPE, SIG_IGN));
  OwnedDescriptors kept;
  for (const char* name : {"state", "options", "supervisor"})
    kept.emplace(name, inheritance->descriptor(name));
  const Result<ReturnAttempt> attempt = end_and_await(arguments, std::move(inheritance), supervisor, log);
  if (!attempt) {
    log.warning("{}: not mounting again, because {}", arguments.directory, attempt.error().describe());
    return;
  }
  NamedDescriptors passed = numbers_of(kept);
  passed[kReturnDescriptor] = attempt->lock.descriptor();
  passed["claim"] = attempt->claim.get();
  const FileDescriptor program = open_own_program();
  flush_log();
  const int error = ProcessExec(program.get(), command_line, passed).run();
  log.error("{}: cannot mount again: executing /proc/self/exe: {}", arguments.directory, std::strerror(error));
}

}  // namespace corral
