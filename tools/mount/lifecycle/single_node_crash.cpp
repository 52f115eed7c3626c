#include "tools/mount/lifecycle/single_node_crash.h"

#include <algorithm>
#include <chrono>
#include <csignal>
#include <future>

#include <sys/sysmacros.h>

#include "base/lock_table.h"
#include "tools/mount/event_hooks.h"
#include "tools/mount/lock_holders.h"
#include "tools/mount/loss_report.h"
#include "tools/mount/own_event.h"

namespace corral {

namespace {
/// A scan of /proc may wait for a process that waits for the mount. The abort then ends that wait, and the holders see
/// errors before they are killed.
constexpr std::chrono::seconds kLongestScan{10};

/// The kernel keeps these locks for the dead mount's inodes, so the next mount would grant them again. A locker's PID
/// may have been reused, which is why it must also have the file open.
std::vector<Hit> find_lockers(KernelMount::DeviceNumber mount) {
  std::set<std::pair<pid_t, BlockNo>> locks;
  std::vector<BlockNo> files;
  for (const LockEntry& lock : read_lock_table()) {
    if (lock.device != makedev(mount.major, mount.minor) || lock.type == "LEASE") continue;
    locks.emplace(lock.process, lock.inode);
    files.emplace_back(lock.inode);
  }
  std::vector<Hit> hits;
  for (const UserOfFiles& user : users_of_files(mount, files, FileUse::any)) {
    if (std::ranges::none_of(user.files, [&](BlockNo file) { return locks.contains({user.process, file}); })) continue;
    if (const std::optional<ProcessIdentity> identity = identify_process(static_cast<std::uint32_t>(user.process)))
      hits.push_back({find_job(*identity, true), Lost::lock});
  }
  return hits;
}

std::vector<Hit> find_writers(KernelMount::DeviceNumber mount, const LossRecord& record, const LostWriters& writers) {
  constexpr std::size_t kInodeWord = 4;  // docs/internals/SPEC.md
  std::set<BlockNo> files;
  record.read(LossRecord::Kind::opener,
              [&files](LossRecord::Key, const LossRecord::Value& value) { files.emplace(value[kInodeWord]); });
  return find_descriptor_holders(mount, {files.begin(), files.end()}, writers.opening_users(files));
}

/// The next mount takes over the record when this has returned.
JobProcesses end_hit_jobs(const MountArguments& arguments, KernelMount::DeviceNumber mount, SharedTable table,
                          const SupervisorLink& supervisor) {
  LossRecord record;
  record.use(std::move(table));
  LostChanges losses(record);
  losses.restore();
  losses.lose();
  const bool kills_writers = arguments.lost_writers == MountArguments::LostWriters::kill;
  JobProcesses ended;
  // These jobs may be about to delete their sources, so they do not wait for the scan.
  if (kills_writers) {
    ended = end_jobs(hits_of_losers(losses.writers()));
    losses.writers().forget_losers();
  }
  std::future<std::vector<Hit>> holders = std::async(std::launch::async | std::launch::deferred, [&] {
    std::vector<Hit> hits;
    if (arguments.end_lock_holders) hits = find_lockers(mount);
    if (kills_writers) std::ranges::move(find_writers(mount, record, losses.writers()), std::back_inserter(hits));
    return hits;
  });
  // The abort also stops the mapped devices, which write to a volume that is no longer claimed.
  if (arguments.node.maps_files || holders.wait_for(kLongestScan) != std::future_status::ready) supervisor.abort();
  const JobProcesses further = end_jobs(holders.get());
  const auto add_new = [](const std::vector<JobProcess>& from, std::vector<JobProcess>& to) {
    for (const JobProcess& one : from)
      if (std::ranges::count(to, one.process, &JobProcess::process) == 0) to.push_back(one);
  };
  add_new(further.members, ended.members);
  add_new(further.spared, ended.spared);
  return ended;
}
}  // namespace

void end_crashed_mount(const MountArguments& arguments, std::unique_ptr<Inheritance> inheritance,
                       const SupervisorLink& supervisor, const Logger& log) {
  const std::string death = describe_crash(inheritance->crash().value_or(Inheritance::Crash()).signal);
  const KernelMount::DeviceNumber mount = inheritance->saved().kernel.number;
  Result<SharedTable> table = SharedTable::open(inheritance->descriptor("losses"));
  // This closes the connection here. The supervisor still has it.
  inheritance.reset();
  JobProcesses ended;
  if (table)
    ended = end_hit_jobs(arguments, mount, *std::move(table), supervisor);
  else
    log.error("{}: cannot tell which jobs have lost changes: {}", arguments.directory, table.error().describe());
  supervisor.abort();
  log.error("{}: {}; its files give errors until the volume is mounted again", arguments.directory, death);
  log_ended(ended, arguments.directory, log);

  // A hook need not read its input.
  static_cast<void>(std::signal(SIGPIPE, SIG_IGN));
  EventLoop loop;
  EventHooks hooks(loop, arguments.event_hooks, log);
  hooks.run("crashed", log_own_event(arguments, log, "crashed", death, {}));
  for (const nlohmann::json& event : events_about(ended.members))
    hooks.run("killed", log_own_event(arguments, log, "killed", event["detail"], event));
  loop.run_until_done(hooks.finished());
}

}  // namespace corral
