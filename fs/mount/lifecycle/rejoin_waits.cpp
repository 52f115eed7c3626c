#include "fs/mount/lifecycle/rejoin_waits.h"

#include "fs/mount/lifecycle/first_look.h"
#include "fs/mount/lifecycle/hit_search.h"
#include "fs/mount/options/volume_options.h"

namespace corral {

using namespace std::chrono_literals;

namespace {
/// The polling interval for stale lock holders. A close is noticed at once.
constexpr Duration kLookAtLockHolders = 5s;
/// The kernel has queued a dead process's RELEASE before its exit, and this leaves time to serve it.
constexpr Duration kBeforeHeirs = 1s;
constexpr Duration kLookAtWriters = 50ms;
constexpr Duration kLookAtWaitedJobs = 500ms;
constexpr Duration kLookAtHold = 100ms;

std::vector<std::uint32_t> processes_of(const std::vector<FileUser>& users) {
  std::vector<std::uint32_t> processes(users.size());
  std::ranges::transform(users, processes.begin(), &FileUser::process);
  return processes;
}

std::vector<BlockNo> take_new(std::vector<BlockNo> files, std::set<BlockNo>& searched) {
  std::erase_if(files, [&searched](BlockNo file) { return !searched.insert(file).second; });
  return files;
}
}  // namespace

Task<void> RejoinWaits::outlast_all() {
  // A process may be both a writer and a lock holder, so killing comes before waiting.
  co_await end_hit_jobs();
  co_await outlast_lock_holders();
  co_await outlast_hold();
  co_await outlast_writers();
}

/// An administrator may choose a profile to end this very wait, and no incarnation reads the cluster area now.
Task<void> RejoinWaits::follow_options() {
  if (mount_.loop.executor().now() - options_read_ < kLookAtLockHolders) co_return;
  const MountArguments arguments = mount_.arguments;
  const Result<FirstLook> look = co_await open_and_look(mount_.loop, arguments);
  // The successor of a crashed process has never seen the other nodes.
  if (!mount_.console.beacon().has_receivers())
    if (Result<cluster::Contacts> contacts = co_await read_contacts(mount_.loop, arguments.device))
      mount_.console.beacon().start(*std::move(contacts));
  options_read_ = mount_.loop.executor().now();
  // An area that cannot be read shows no options either.
  if (!look || look->volume_options.empty()) co_return;
  follow_volume_options(mount_.arguments, look->volume_options);
  mount_.update_supervisor();
}

/// All jobs are ended in one step, so that none sees another die.
Task<void> RejoinWaits::end_hit_jobs() {
  const Continuity& continuity = mount_.front->continuity();
  std::vector<BlockNo> locked;
  std::vector<BlockNo> written;
  if (mount_.arguments.end_lock_holders) locked = take_new(continuity.files_with_lost_locks(), searched_for_lockers_);
  if (mount_.arguments.lost_writers == MountArguments::LostWriters::kill)
    written = take_new(continuity.files_with_dead_writers(), searched_for_writers_);
  co_await end(co_await find_hits(mount_, std::move(locked), std::move(written)));
}

/// Returns when the killed processes have exited, also those that a crashed predecessor has killed.
Task<void> RejoinWaits::end(std::vector<Hit> hits) {
  LostWriters& writers = mount_.front->continuity().losses().writers();
  co_await mount_.end_jobs(std::move(hits));
  if (mount_.arguments.lost_writers == MountArguments::LostWriters::kill) writers.forget_losers();
  while (!mount_.state.is_ending() && !writers.awaited().empty()) {
    std::vector<FileUser> running;
    co_await mount_.helpers.run([&running, awaited = writers.awaited()] { running = still_running(awaited); });
    mount_.front->dispatcher().waiting_requests().set_awaited(processes_of(running));
    if (running.empty()) break;
    mount_.console.explain(
        fmt::format("{}, when these killed processes have exited: {}", lost_, describe_holders(running)));
    co_await mount_.pause(kLookAtWriters);
  }
  writers.stop_awaiting();
}

Task<void> RejoinWaits::outlast_lock_holders() {
  const Continuity& continuity = mount_.front->continuity();
  std::string said;
  for (bool has_waited = false; !mount_.state.is_ending() && !continuity.files_with_lost_locks().empty();
       has_waited = true) {
    if (!mount_.arguments.end_lock_holders) co_await follow_options();
    co_await end_hit_jobs();
    LockHolders holders = co_await find_holders(mount_, continuity.files_with_lost_locks());
    const bool may_end_heirs = mount_.arguments.end_lock_holders && holders.in_jobs.empty() && !holders.heirs.empty();
    if (may_end_heirs && has_waited) co_await end(std::move(holders.heirs));
    if (continuity.files_with_lost_locks().empty()) break;
    const std::vector<FileUser>& users = holders.in_jobs.empty() ? holders.users : holders.in_jobs;
    mount_.front->dispatcher().waiting_requests().set_awaited(processes_of(users));
    const std::string names = describe_holders(users);
    // The owner of a hold may keep its locked file where no scan finds it.
    bool is_held = false;
    if (users.empty()) is_held = co_await explain_hold();
    if (!is_held) {
      if (std::exchange(said, names) != names)
        mount_.log.warning(
            "{}: other nodes may now hold the file locks that local processes held; waiting until they "
            "have closed these files or exited: {}",
            mount_.arguments.directory, names);
      mount_.console.explain(fmt::format(
          "{}, when the processes that held file locks have closed those files or exited: {}", lost_, names));
    }
    const Time next = mount_.loop.executor().now() + (may_end_heirs ? kBeforeHeirs : kLookAtLockHolders);
    while (!mount_.state.is_ending() && !continuity.files_with_lost_locks().empty() &&
           mount_.loop.executor().now() < next)
      static_cast<void>(co_await mount_.changed.wait_until(next));
  }
  mount_.front->dispatcher().waiting_requests().set_awaited({});
  mount_.console.explain(lost_);
}

/// Returns whether the rejoin is held.
Task<bool> RejoinWaits::explain_hold() {
  std::optional<std::string> reason;
  co_await mount_.helpers.run([&] { reason = mount_.kernel_mount.hold(MountHold::rejoin); });
  if (reason && reason != logged_hold_)
    mount_.log.warning("{}: the rejoin is held: {}", mount_.arguments.directory, *reason);
  logged_hold_ = reason;
  if (reason) mount_.console.explain(fmt::format("{}, when this hold is released: {}", lost_, *reason));
  co_return reason.has_value();
}

/// This must follow outlast_lock_holders(); see MountHold::rejoin.
Task<void> RejoinWaits::outlast_hold() {
  while (!mount_.state.is_ending()) {
    if (!co_await explain_hold()) break;
    co_await mount_.pause(kLookAtHold);
  }
  mount_.console.explain(lost_);
}

/// This waits only with lostwriters=wait.
Task<void> RejoinWaits::outlast_writers() {
  LostWriters& writers = mount_.front->continuity().losses().writers();
  for (std::string said; !mount_.state.is_ending();) {
    const std::vector<Hit> hits = hits_of_losers(writers);
    if (mount_.arguments.lost_writers == MountArguments::LostWriters::wait && !hits.empty()) co_await follow_options();
    if (mount_.arguments.lost_writers != MountArguments::LostWriters::wait) break;
    std::vector<FileUser> running;
    co_await mount_.helpers.run([&] {
      for (const JobProcess& member : find_job_processes(hits).members)
        running.push_back({member.process, member.name});
    });
    mount_.front->dispatcher().waiting_requests().set_awaited(processes_of(running));
    if (running.empty()) break;
    if (const std::string names = describe_holders(running); std::exchange(said, names) != names)
      mount_.log.warning(
          "{}: local processes were writing to files when the node left the cluster; waiting until they have exited: "
          "{}",
          mount_.arguments.directory, names);
    mount_.console.explain(
        fmt::format("{}, when the processes that were writing to files have exited: {}", lost_, said));
    co_await mount_.pause(kLookAtWaitedJobs);
  }
  if (!mount_.state.is_ending()) co_await end_hit_jobs();
  mount_.console.explain(lost_);
}

Task<void> RejoinWaits::back_off(Duration delay) {
  if (delay >= 2s) {
    const std::string reason = fmt::format(
        "this node keeps failing, so it waits {} s; after a repair, unmount and mount to rejoin at once", delay / 1s);
    mount_.log.warning("{}: {}", mount_.arguments.directory, reason);
    mount_.console.explain(fmt::format("{}; {}", lost_, reason));
  }
  co_await mount_.pause(delay);
  mount_.console.explain(lost_);
}

}  // namespace corral
