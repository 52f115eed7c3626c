#include "tools/mount/lifecycle/rejoin_waits.h"

#include "tools/mount/first_look.h"
#include "tools/mount/lock_holders.h"
#include "tools/mount/loss_report.h"
#include "tools/mount/volume_options.h"

namespace corral {

using namespace std::chrono_literals;

namespace {
/// The polling interval for stale lock holders. A close is noticed at once.
constexpr Duration kLookAtLockHolders = 5s;
constexpr Duration kLookAtWriters = 50ms;
constexpr Duration kLookAtHold = 100ms;

std::vector<std::uint32_t> processes_of(const std::vector<FileUser>& users) {
  std::vector<std::uint32_t> processes(users.size());
  std::ranges::transform(users, processes.begin(), &FileUser::process);
  return processes;
}
}  // namespace

Task<void> RejoinWaits::outlast_all() {
  // A process may be both a writer and a lock holder, so killing comes before waiting.
  if (mount_.arguments.lost_writers == MountArguments::LostWriters::kill) co_await outlast_writers();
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

Task<void> RejoinWaits::outlast_lock_holders() {
  const Continuity& continuity = mount_.front->continuity();
  std::string said;
  while (!mount_.state.is_ending() && !continuity.files_with_lost_locks().empty()) {
    if (!mount_.arguments.end_lock_holders) co_await follow_options();
    const std::vector<BlockNo> inodes = continuity.files_with_lost_locks();
    const auto found = std::make_shared<std::vector<FileUser>>();
    const auto scan = [found, inodes, mount = mount_.kernel_mount.device_number()] {
      *found = users_of_files(mount, inodes, FileUse::any);
    };
    co_await mount_.helpers.run(scan);
    const std::vector<FileUser> users = std::move(*found);
    const auto kill = [users] { kill_holders(users); };
    if (mount_.arguments.end_lock_holders) co_await mount_.helpers.run(kill);
    mount_.front->dispatcher().waiting_requests().set_awaited(processes_of(users));
    const std::string names = describe_holders(users);
    const char* what =
        mount_.arguments.end_lock_holders ? "killed" : "waiting until they have closed these files or exited";
    // The owner of a hold may keep its locked file where no scan finds it.
    bool is_held = false;
    if (users.empty()) is_held = co_await explain_hold();
    if (!is_held) {
      if (std::exchange(said, names) != names)
        mount_.log.warning("{}: other nodes may now hold the file locks that local processes held; {}: {}",
                           mount_.arguments.directory, what, names);
      mount_.console.explain(fmt::format(
          "{}, when the processes that held file locks have closed those files or exited: {}", lost_, names));
    }
    if (!continuity.files_with_lost_locks().empty())
      static_cast<void>(co_await mount_.changed.wait_until(mount_.loop.executor().now() + kLookAtLockHolders));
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

/// They become awaited writers, so that a successor of this process kills them too.
Task<void> RejoinWaits::add_idle_writers() {
  const std::vector<BlockNo> files = mount_.front->continuity().files_with_dead_writers();
  if (files.empty()) co_return;
  const auto found = std::make_shared<std::vector<CallerProcess>>();
  const auto scan = [found, files, mount = mount_.kernel_mount.device_number()] {
    for (const FileUser& user : users_of_files(mount, files, FileUse::writing))
      found->push_back(find_caller_process(static_cast<std::uint32_t>(user.process), true));
  };
  co_await mount_.helpers.run(scan);
  for (const CallerProcess& writer : *found)
    mount_.front->continuity().losses().writers().await(writer);
}

Task<void> RejoinWaits::outlast_writers() {
  LostWriters& writers = mount_.front->continuity().losses().writers();
  const MountArguments::LostWriters& policy = mount_.arguments.lost_writers;
  for (std::string said; !mount_.state.is_ending();) {
    if (policy == MountArguments::LostWriters::wait && !writers.awaited().empty()) co_await follow_options();
    const bool kills = policy == MountArguments::LostWriters::kill;
    if (kills && !std::exchange(has_idle_writers_, true)) co_await add_idle_writers();
    if (policy == MountArguments::LostWriters::keep || writers.awaited().empty()) break;
    std::vector<FileUser> running;
    co_await mount_.helpers.run([&running, kills, awaited = writers.awaited()] {
      running = running_writers(awaited);
      if (kills) kill_holders(running);
    });
    mount_.front->dispatcher().waiting_requests().set_awaited(processes_of(running));
    if (running.empty()) break;
    if (const std::string names = describe_holders(running); std::exchange(said, names) != names)
      mount_.log.warning("{}: local processes were writing to files when the node left the cluster; {}: {}",
                         mount_.arguments.directory, kills ? "killed" : "waiting until they have exited", names);
    mount_.console.explain(
        fmt::format("{}, when the processes that were writing to files have exited: {}", lost_, said));
    co_await mount_.pause(kLookAtWriters);
  }
  writers.stop_awaiting();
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
