#include "fs/mount/lifecycle/rejoin.h"

#include <nlohmann/json.hpp>

#include "fs/mount/host/mounted_paths.h"
#include "fs/mount/lifecycle/isolation_watch.h"
#include "fs/mount/users/loss_report.h"
#include "fs/mount/users/subleases.h"
#include "fs/node/failure_evidence.h"

namespace corral {

namespace {
std::string describe_loss(MountLife& life, const Error& reason) {
  const auto cause =
      life.node() != nullptr ? life.node()->events().cause_of_absence(life.node()->name()) : std::nullopt;
  return describe_own_end(cause.value_or(cluster::FailureCause::error), reason);
}
}  // namespace

Task<void> Rejoin::run(std::unique_ptr<Predecessor> predecessor) {
  predecessor_ = std::move(predecessor);
  // An upgrade passes on the dead handles, but not who holds them.
  if (mount_.state.is(MountPhase::serving)) co_await find_dead_descriptors();
  while ((mount_.is_clustered() || mount_.state.is(MountPhase::restarted)) && !mount_.state.is_ending()) {
    Scope watching(mount_.loop.executor());
    watching.spawn(watch_for_isolation(mount_));
    while (!mount_.life->loss() && !mount_.state.is_ending())
      co_await mount_.changed.wait();
    const Duration served = mount_.loop.executor().now() - mount_.serves_since;
    if (!mount_.state.is_ending()) co_await withdraw();
    co_await watching.join();
    if (mount_.state.is_ending()) co_return;
    const MountLife::Loss loss = *mount_.life->loss();
    if (!loss.may_rejoin || !mount_.arguments.rejoin || !mount_.is_clustered()) co_return co_await stay_lost();
    co_await replace(loss, served);
  }
}

Task<void> Rejoin::withdraw() {
  const bool inherited = mount_.state.is(MountPhase::restarted);
  mount_.state.enter(MountPhase::lost);
  Scope beside(mount_.loop.executor());
  // After a takeover the kernel's caches cannot wait, because the other nodes will soon change what they hold.
  if (inherited)
    beside.spawn(predecessor_ ? mount_.maps.lose_after_crash() : mount_.maps.lose());
  else
    co_await mount_.maps.lose();
  if (predecessor_) beside.spawn(predecessor_->outlast_process());
  co_await mount_.front->continuity().withdraw(predecessor_ ? Continuity::Cause::crash : Continuity::Cause::loss);
  co_await beside.join();
  co_await mount_.upgrade.finished();
  co_await mount_.maps.detach();
}

void Rejoin::announce_absence() {
  if (const ClusterNode* node = mount_.life->node(); node != nullptr && !mount_.state.is_ending())
    mount_.console.beacon().start(node->contacts());
}

Task<void> Rejoin::stay_lost() {
  mount_.log.error("{}: every request fails with EIO until it is unmounted", mount_.arguments.directory);
  const std::string why = describe_loss(*mount_.life, mount_.life->loss()->reason) +
                          "; it will not rejoin until the volume is mounted again";
  mount_.console.explain(why);
  announce_absence();
  mount_.front->continuity().give_up();
  // The other nodes roll this one back, and pass its locks on. With norejoin a cluster manager stops the applications.
  RejoinWaits waits(mount_, why);
  Scope killing(mount_.loop.executor());
  if (mount_.is_clustered() && mount_.arguments.rejoin) killing.spawn(waits.end_hit_jobs());
  co_await mount_.maps.give_up();
  co_await mount_.services.end();
  co_await mount_.console.events().detach();
  co_await mount_.life->close_device();
  co_await killing.join();
  mount_.console.explain(why);
}

Task<void> Rejoin::replace(MountLife::Loss loss, Duration served) {
  mount_.log.warning(
      "{}: {}; files that are open for writing or locked fail with EIO until they are closed; "
      "rejoining the cluster{}",
      mount_.arguments.directory, loss.reason.describe(),
      mount_.arguments.files_survive ? "; I/O on surviving files (onloss=wait) blocks until then" : "");
  const std::string why = describe_loss(*mount_.life, loss.reason) + "; rejoining the cluster";
  mount_.console.explain(mount_.services.begun() ? why + " when its services have stopped" : why);
  announce_absence();
  co_await mount_.console.detach();
  co_await revoke_subleases(mount_.loop.executor(), mount_.helpers, mount_.kernel_mount.device_number(), mount_.log);
  co_await mount_.services.end();
  co_await mount_.console.events().detach();
  static_cast<void>(co_await mount_.life->end());
  RejoinWaits waits(mount_, why);
  co_await waits.outlast_all();
  if (predecessor_)
    co_await predecessor_->keep_port_closed();
  else if (loss.by_partition)
    co_await waits.back_off(pace_.lost_partition(served));
  else
    co_await waits.back_off(pace_.lost(served));
  co_await rejoin(waits);
  // The pool may still be full, and the next buffered write would end this incarnation too.
  if (loss.reason.code() == ENOSPC && mount_.state.is(MountPhase::serving))
    ++mount_.life->filesystem().volume().pool_refusals;
}

/// Returns when the next incarnation serves, or the mount ends.
Task<void> Rejoin::rejoin(RejoinWaits& waits) {
  if (mount_.state.is_ending()) co_return;
  mount_.state.enter(MountPhase::rejoining);
  const auto found = std::make_shared<std::vector<std::string>>();
  const auto scan = [found, mount = mount_.kernel_mount.device_number()] { *found = mounted_paths(mount); };
  co_await mount_.helpers.run(scan);
  const std::vector<std::string> mounted = std::move(*found);
  std::string said;
  while (!mount_.state.is_ending()) {
    const Result<> begun = co_await begin_incarnation(mounted);
    if (mount_.state.is_ending()) co_return;
    if (begun) co_return co_await serve();
    announce_absence();
    static_cast<void>(co_await mount_.life->end());
    if (begun.error().describe() != said)
      mount_.log.warning("{}: cannot rejoin yet: {}; trying again", mount_.arguments.directory,
                         begun.error().describe());
    said = begun.error().describe();
    mount_.console.explain(fmt::format("cannot rejoin yet: {}; trying again", said));
    if (!mount_.front->continuity().files_with_lost_locks().empty()) co_await waits.outlast_lock_holders();
    co_await mount_.pause(pace_.refused());
  }
}

Task<Result<>> Rejoin::begin_incarnation(std::vector<std::string> mounted) {
  mount_.new_life();
  CO_TRY_VOID(co_await mount_.life->begin(mount_.is_clustered(), true));
  CO_TRY_VOID(mount_.check_same_volume());
  if (mount_.state.is_ending()) co_return fail(ECANCELED);
  mount_.share_file_locks();
  co_return co_await mount_.life->go_on_beginning(
      mount_.front->continuity().attach(mount_.life->filesystem(), std::move(mounted)));
}

Task<std::vector<reports::DeadDescriptors>> Rejoin::find_dead_descriptors() {
  const LostHandles& handles = mount_.front->continuity().lost_handles();
  auto holders = co_await corral::find_dead_descriptors(mount_.helpers, mount_.kernel_mount.device_number(), handles);
  auto list = list_remaining(holders, handles);
  mount_.console.note_dead_descriptors(std::move(holders));
  co_return list;
}

Task<void> Rejoin::serve() {
  mount_.state.enter(MountPhase::serving);
  mount_.attach_life();
  predecessor_.reset();
  mount_.supervisor.serving();
  const LostChanges::Summary summary = mount_.front->continuity().losses().summary();
  if (summary.latest != 0) mount_.log.warning("{}: {}", mount_.arguments.directory, describe_latest_losses(summary));
  mount_.front->continuity().losses().rejoined();
  // A later loser has stored to a mapping, and was dealt with as the holder of a descriptor.
  mount_.front->continuity().losses().writers().forget_losers();
  const auto holders = co_await find_dead_descriptors();
  std::string detail = describe_latest_losses(summary);
  if (!holders.empty()) detail += "; these processes must reopen their files: " + describe_dead_descriptors(holders);
  mount_.tell_own_event("rejoined", detail, {{"dead_descriptors", holders}, {"lost_files", summary.latest}});
  mount_.log.info("{}: rejoined the cluster", mount_.arguments.directory);
}

}  // namespace corral
