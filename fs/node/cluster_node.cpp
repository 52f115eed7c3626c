#include "fs/node/cluster_node.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "dlm/cluster/access/clone_detector.h"
#include "dlm/cluster/area/disk_size.h"
#include "fs/node/failure_evidence.h"
#include "fs/node/take_snapshot.h"

namespace corral {

using cluster::Membership;
using cluster::MembershipEnded;

namespace {
/// For speed only. An upgrade, or the recovery of a process that has crashed, usually ends within this time.
constexpr Duration kYieldTime = std::chrono::seconds(2);
/// A node with an older protocol version does not seal what it writes.
constexpr std::uint32_t kProtocolOfSeals = 8;

/// EBADE: the disk refuses this node's key.
Error reason_of(const Error& error) {
  return error.code() == EBADE ? error.within("this node was fenced") : error;
}
}  // namespace

ClusterNode::ClusterNode(Environment environment, cluster::ClusterArea area, cluster::Header header,
                         cluster::NodeOptions options, Random random)
    : environment_(environment),
      area_(area),
      header_(std::move(header)),
      options_(std::move(options)),
      random_(random),
      incarnation_(environment.executor, environment.log, options_.name),
      events_(incarnation_),
      lease_(incarnation_),
      fencing_(incarnation_, lease_, environment.fencer),
      recovery_(incarnation_, events_, environment.volume, environment.fencer),
      work_(std::make_unique<Scope>(environment.executor)) {}

ClusterNode::~ClusterNode() {
  incarnation_.joined = false;  // so that end() reports nothing
  end(Error(ESHUTDOWN, "the node was shut down"));
  incarnation_.membership.reset();
  work_.reset();
}

Task<Result<>> ClusterNode::join() {
  CO_TRY_VOID(co_await start_membership());
  events_.report_own_event("join", {});
  co_return Result<>{};
}

Task<Result<>> ClusterNode::resume(const SavedNode& saved) {
  CO_TRY_VOID(co_await environment_.fencer.resume(saved.membership.self, saved.key));
  options_.resumes = saved.membership;
  events_.resume(saved.membership.view);
  resumed_ = &saved;
  work_->spawn(limit_resuming());
  const Result<> started = co_await start_membership();
  resumed_ = nullptr;
  co_return started;
}

/// The kernel's caches are not invalidated while no request is served, so they must not outlast the lease for long.
Task<void> ClusterNode::limit_resuming() {
  const Duration timeout = failure_timeout();
  for (Time certain_at = environment_.executor.now(); resumed_ != nullptr && !incarnation_.ended;) {
    co_await environment_.executor.sleep_for(timeout / 10);
    if (lease_.certain() || resumed_ == nullptr)
      certain_at = environment_.executor.now();
    else if (environment_.executor.now() - certain_at >= timeout)
      fail(Error(ESTALE, "this node's lease expired during the upgrade"));
  }
}

void ClusterNode::end_handover() {
  lock_space_->end_inheritance();
  notices_->set_paused(false);
}

std::string ClusterNode::lasting_obstacle_to_handover() const {
  if (!lease_.certain()) return "this node's lease has expired";
  const cluster::MembershipCore& core = incarnation_.membership->core();
  if (!core.is_steady() || !incarnation_.unrecovered.empty() || runs_recovery_hook() || !lock_manager().running())
    return "the cluster is recovering, or its membership is changing";
  return {};
}

void ClusterNode::set_paused(bool paused) {
  lock_space_->set_paused(paused);
  notices_->set_paused(paused);
}

bool ClusterNode::is_idle() const {
  return incarnation_.membership->is_idle() && fencing_.is_idle() && lock_manager().can_be_saved() &&
         lock_space_->is_idle() && notices_->is_idle();
}

SavedNode ClusterNode::save(const std::function<bool(GlockName)>& stays_held) const {
  return {.membership = incarnation_.membership->core().save(),
          .key = environment_.fencer.key_of(self()),
          .locks = lock_manager().save(),
          .glocks = lock_space_->save(stays_held)};
}

Task<Result<>> ClusterNode::start_membership() {
  CHECK_INVARIANT(!incarnation_.membership);
  incarnation_.membership = std::make_unique<Membership>(
      Membership::Environment{environment_.executor, area_, environment_.fencer, *this, *this, incarnation_.log},
      header_, options_, random_.split());
  environment_.retries.set_judge([this](const RetryGate::Failure& failure) {
    return incarnation_.membership ? incarnation_.membership->judge(failure) : RetryGate::Verdict::fail;
  });
  environment_.writes.begin_only_if(
      [this] { return incarnation_.membership && environment_.executor.now() < incarnation_.membership->lease_end(); });
  while (!incarnation_.ended && !recovery_.all_replayed())
    co_await incarnation_.changed.wait();
  if (!incarnation_.ended) static_cast<void>(co_await incarnation_.lock_manager->wait_until_running());
  std::optional<Error> stranger;
  if (resumed_ == nullptr) stranger = co_await fencing_.wait_for_keys();
  if (incarnation_.ended) co_return std::unexpected(*incarnation_.ended);
  incarnation_.joined = true;
  if (!stranger) stranger = fencing_.stranger_in_view();
  if (stranger) {
    co_await leave();
    co_return std::unexpected(*std::move(stranger));
  }
  work_->spawn(lease_.watch());
  co_return Result<>{};
}

void ClusterNode::set_filesystem(Filesystem& filesystem) {
  recovery_.set_filesystem(filesystem);
  filesystem.epoch().set_older_peer(has_older_peer_);
}

Task<void> ClusterNode::take_filesystem_away() {
  incarnation_.unmounting = true;
  work_->spawn(end_vain_waits());
  co_await recovery_.take_filesystem_away();
}

Task<void> ClusterNode::end_vain_waits() {
  while (!incarnation_.ended && !incarnation_.is_waiting_too_long())
    co_await incarnation_.changed.wait();
  if (incarnation_.ended) co_return;
  incarnation_.log.warning(
      "another node is not recovered yet (corral status): unmounting does not wait for that, and leaves work that "
      "needs its locks to the recovery");
  lock_space_->wait_no_more();
  notices_->stop();
  // Nodes that live answer.
  for (std::optional<std::uint64_t> before; before != incarnation_.lock_manager->operations_ended();) {
    before = incarnation_.lock_manager->operations_ended();
    co_await environment_.executor.sleep_for(incarnation_.membership->core().timing().late_after);
    if (incarnation_.ended) co_return;
  }
  incarnation_.lock_manager->expect_no_replies();
}

Link& ClusterNode::open(Member self) {
  // Before the first view a slot may be given up for another.
  CHECK_INVARIANT(!incarnation_.joined);
  notices_.reset();
  file_locks_.reset();
  lock_space_.reset();
  incarnation_.lock_manager.reset();
  incarnation_.self = self;
  Link& link = environment_.links.open(self);
  link_ = &link;
  incarnation_.lock_manager =
      std::make_unique<dlm::LockManager>(environment_.executor, link, dlm::Limits{}, incarnation_.log, glock_family);
  lock_space_ =
      std::make_unique<DlmLockSpace>(environment_.executor, *incarnation_.lock_manager, lease_, incarnation_.log);
  file_locks_ = std::make_unique<DlmFileLocks>(*incarnation_.lock_manager, lease_);
  notices_ = std::make_unique<FileNotices>(environment_.executor, link, *lock_space_, incarnation_.log);
  if (resumed_ == nullptr) return link;
  incarnation_.lock_manager->restore(resumed_->locks);
  lock_space_->inherit(resumed_->glocks);
  file_locks_->adopt(resumed_->locks);
  notices_->enter_view(resumed_->membership.view);
  notices_->set_paused(true);
  return link;
}

void ClusterNode::set_peers(std::vector<cluster::Peer> peers) {
  if (!peers.empty()) last_peers_ = peers;
  has_older_peer_ =
      std::ranges::any_of(peers, [](const cluster::Peer& peer) { return peer.protocol < kProtocolOfSeals; });
  if (Filesystem* mounted = recovery_.filesystem()) mounted->epoch().set_older_peer(has_older_peer_);
  environment_.links.set_peers(std::move(peers));
}

void ClusterNode::close() {
  if (incarnation_.lock_manager) incarnation_.lock_manager->leave_cluster();
  if (notices_) notices_->stop();
  environment_.snapshots.leave();
  environment_.links.close();
}

void ClusterNode::view_installed(const cluster::ViewInstalled& event) {
  if (incarnation_.ended) return;
  incarnation_.unrecovered.insert(event.gone.begin(), event.gone.end());
  events_.view_installed(event);
  absent_nodes_.view_installed(event.view);
  view_ = event.view;
  if (!environment_.snapshots.has_joined()) join_snapshots();
  environment_.snapshots.view_installed();
  for (const Member& gone : event.gone) {
    if (!needs_recovery_hook(gone)) continue;
    ++incarnation_.recovery_hooks;
    work_->spawn(run_hook_and_enter_view(gone));
  }
  if (!runs_recovery_hook()) enter_view();
  if (!std::exchange(fencing_kept_, true)) work_->spawn(depend_on(fencing_.maintain()));
  if (event.first) {
    work_->spawn(depend_on(recovery_.replay_all()));
  } else {
    recovery_.all_were_replayed();
  }
  incarnation_.changed.notify_all();
}

void ClusterNode::join_snapshots() {
  const auto announce = [this](bool serves) {
    options_.settings.serves_snapshot = serves;
    set_slot_settings(options_.settings);
  };
  const auto freezer = [this] {
    Filesystem* filesystem = recovery_.filesystem();
    return filesystem != nullptr ? &filesystem->freezer() : nullptr;
  };
  environment_.snapshots.join({.membership = *incarnation_.membership,
                               .link = *link_,
                               .area = area_,
                               .announce = announce,
                               .writers = writers_behind(freezer)});
}

/// A node that is still joining has no applications, and a node that leaves has released its locks.
bool ClusterNode::needs_recovery_hook(Member gone) const {
  const cluster::KnownIncarnations& known = incarnation_.membership->core().node().incarnations;
  return recovery_hook && (incarnation_.joined || resumed_ != nullptr) && !known.is_leaving(gone) &&
         !known.has_left(gone);
}

/// The last hook to end enters the newest view. The lock manager never ran in the views between, because their barriers
/// lacked this node.
Task<void> ClusterNode::run_hook_and_enter_view(Member dead) {
  const std::string name = incarnation_.name_of(dead);
  // view_installed() must first count all hooks of the view.
  co_await environment_.executor.yield();
  co_await recovery_hook(name, describe_event("recovering", dead, name, incarnation_.name, {}));
  if (--incarnation_.recovery_hooks == 0 && !incarnation_.ended) enter_view();
  incarnation_.changed.notify_all();
}

void ClusterNode::enter_view() {
  view_.unrecovered.assign(incarnation_.unrecovered.begin(), incarnation_.unrecovered.end());
  // A node announces its departure only when its journal is clean, so nothing waits until it has freed its slot.
  if (incarnation_.membership) {
    const cluster::KnownIncarnations& known = incarnation_.membership->core().node().incarnations;
    std::erase_if(view_.unrecovered, [&known](Member gone) { return known.is_leaving(gone); });
  }
  incarnation_.lock_manager->enter_view(view_);
  notices_->enter_view(view_);
  if (Filesystem* mounted = recovery_.filesystem()) mounted->recovery_work().view_changed(!view_.unrecovered.empty());
}

/// What the node cannot go on without.
Task<void> ClusterNode::depend_on(Task<Result<>> work) {
  const Result<> done = co_await work;
  if (done) co_return;
  // Not from within a call of the membership's.
  co_await environment_.executor.yield();
  fail(reason_of(done.error()));
}

void ClusterNode::fenced(Member victim, const cluster::FencingTimes& times) {
  events_.fenced(victim, times);
}

void ClusterNode::recover(Member dead) {
  if (!incarnation_.ended) work_->spawn(depend_on(recovery_.recover(dead)));
}

void ClusterNode::node_recovered(Member gone) {
  incarnation_.unrecovered.erase(gone);
  if (incarnation_.lock_manager) incarnation_.lock_manager->recovered(gone);
  events_.recovered(gone);
}

void ClusterNode::last_to_leave() {
  work_->spawn(settle_volume());
}

/// The mapping is read after the last write.
Task<void> ClusterNode::settle_volume() {
  co_await recovery_.settle_volume();
  if (mapping_to_keep && incarnation_.membership) {
    const auto mapping = co_await mapping_to_keep(!incarnation_.membership->core().node().record.absent.empty());
    if (mapping && incarnation_.membership) incarnation_.membership->set_final_mapping(*mapping);
  }
  if (incarnation_.membership) incarnation_.membership->volume_settled();
}

Task<Result<>> ClusterNode::wait_until_all_see(std::uint64_t bytes) {
  const Time give_up = environment_.executor.now() + incarnation_.membership->core().timing().failure_timeout;
  for (;;) {
    if (incarnation_.ended) co_return std::unexpected(*incarnation_.ended);
    const std::vector<const cluster::Slot*> behind =
        cluster::nodes_that_see_less(incarnation_.membership->core().monitor(), bytes);
    if (behind.empty()) co_return Result<>{};
    if (environment_.executor.now() >= give_up) {
      std::vector<std::string> names;
      names.reserve(behind.size());
      for (const cluster::Slot* slot : behind)
        names.push_back(fmt::format("{} ({} bytes)", slot->name, slot->disk_bytes));
      co_return corral::fail(ENXIO,
                             "{}: has {} bytes, but not yet for {}: rescan the disk there (lvchange --refresh for a "
                             "logical volume, multipathd resize map for a multipath device), and repeat the command",
                             environment_.volume.name(), bytes, cluster::describe_nodes(names));
    }
    co_await incarnation_.changed.wait_until(give_up);
  }
}

Obstacle ClusterNode::own_obstacle() const {
  if (!recovery_.failures().empty()) {
    const Error& error = recovery_.failures().begin()->second;
    if (error.kind() == ErrorKind::corrupt) return Obstacle::replay_corrupt;
    return error.code() == ENOSPC ? Obstacle::replay_pool_full : Obstacle::replay_failed;
  }
  Filesystem* mounted = recovery_.filesystem();
  if (mounted == nullptr || !mounted->volume().writable()) return Obstacle::none;
  return mounted->journal()->has_refused_blocks() || mounted->data().has_refused_data() ? Obstacle::pool_full
                                                                                        : Obstacle::none;
}

void ClusterNode::share_obstacles() {
  notices_->announce(own_obstacle());
  Filesystem* mounted = recovery_.filesystem();
  if (mounted == nullptr) return;
  // All nodes write to the same pool, so this node need not run into it too.
  for (const auto& [member, obstacle] : obstacles())
    if (obstacle == Obstacle::pool_full || obstacle == Obstacle::replay_pool_full) ++mounted->volume().pool_refusals;
}

void ClusterNode::lease_renewed() {
  if (incarnation_.membership && incarnation_.membership->core().node().header.settings != header_.settings) {
    header_.settings = incarnation_.membership->core().node().header.settings;
    if (on_settings) on_settings();
  }
  const bool missing =
      incarnation_.membership && (incarnation_.membership->core().misses_member() || !incarnation_.unrecovered.empty());
  if (!missing)
    incarnation_.missing_since.reset();
  else if (!incarnation_.missing_since)
    incarnation_.missing_since = environment_.executor.now();
  lease_.look_for_doubt();
  if (notices_ && !incarnation_.ended) share_obstacles();
  incarnation_.changed.notify_all();
  environment_.writes.look_again();
  environment_.retries.look_again();
  environment_.snapshots.lease_renewed();
}

/// An upgrade breaks the node's connections. Its applications, and all requests for new locks, then wait for a series
/// of disk commands, each of which would wait behind this node's queue.
void ClusterNode::member_disconnected() {
  environment_.scheduler.yield_for(kYieldTime);
}

void ClusterNode::ended(const MembershipEnded& event) {
  left_ = event.why == MembershipEnded::Why::left;
  end(event.reason);
}

void ClusterNode::set_health(std::uint8_t health) {
  options_.health = health;
  if (incarnation_.membership) incarnation_.membership->set_health(health);
}

void ClusterNode::set_addresses(std::vector<cluster::Address> addresses) {
  options_.addresses = std::move(addresses);
  if (incarnation_.membership) incarnation_.membership->set_addresses(options_.addresses);
}

void ClusterNode::set_slot_settings(cluster::SlotSettings settings) {
  settings.serves_snapshot = options_.settings.serves_snapshot;
  options_.settings = std::move(settings);
  if (incarnation_.membership) incarnation_.membership->set_slot_settings(options_.settings);
}

std::vector<cluster::PoorLink> ClusterNode::poor_links() const {
  return incarnation_.membership && !incarnation_.ended ? incarnation_.membership->warnings().poor_links()
                                                        : last_poor_links_;
}

bool ClusterNode::is_losing_partition() const {
  return incarnation_.membership && !incarnation_.ended ? incarnation_.membership->core().is_losing_partition()
                                                        : lost_partition_;
}

void ClusterNode::fail(const Error& reason) {
  end(reason);
}

/// The locks are void from here on, and nothing is sent. Membership is not destroyed here: it may be the caller.
void ClusterNode::end(const Error& reason) {
  if (incarnation_.ended) return;
  last_poor_links_ = poor_links();
  lost_partition_ = is_losing_partition();
  incarnation_.ended = reason;
  environment_.writes.shut(fail_device(EBADE, "this node is no longer a cluster member: {}", reason.message()).error());
  environment_.retries.set_judge({});
  close();
  if (incarnation_.joined && left_) events_.report_own_event("leave", {});
  if (incarnation_.joined && !left_) {
    incarnation_.log.error("this node is no longer a cluster member: {}", reason.describe());
    events_.report_withdrawal(
        cause_of_own_end(incarnation_.membership->core(), reason, lease_.overslept(), environment_.executor.now()),
        reason);
    work_->spawn(tell_lost(reason));
  }
  incarnation_.changed.notify_all();
}

Task<void> ClusterNode::tell_lost(Error reason) {
  co_await environment_.executor.yield();
  // Heartbeats end here at the latest.
  incarnation_.membership.reset();
  if (on_lost) on_lost(reason);
}

Task<void> ClusterNode::leave() {
  // The first member may be asked to leave within join(). Cut off halfway, its replay would have to be fenced.
  while (!incarnation_.ended && incarnation_.membership && incarnation_.membership->core().node().is_member() &&
         !recovery_.all_replayed())
    co_await incarnation_.changed.wait();
  if (!incarnation_.ended && incarnation_.membership) {
    const Duration timeout = incarnation_.membership->core().timing().failure_timeout;
    const Time begun = environment_.executor.now();
    Time give_up = begun + 3 * timeout;
    incarnation_.membership->leave();
    while (!incarnation_.ended && environment_.executor.now() < give_up) {
      co_await incarnation_.changed.wait_until(give_up);
      if (incarnation_.ended) break;
      // Cut off halfway, a replay would have to be fenced.
      if (incarnation_.membership->core().recoveries().is_replaying()) give_up = environment_.executor.now() + timeout;
      const bool no_view_comes =
          incarnation_.membership->core().misses_member() || environment_.executor.now() - begun >= timeout;
      if (incarnation_.is_waiting_too_long() && no_view_comes) incarnation_.membership->leave_without_view();
    }
    if (!incarnation_.ended)
      incarnation_.log.warning("no node acknowledged this node's departure: leaving unannounced");
  }
  left_ = true;
  end(Error(ESHUTDOWN, "left"));
  incarnation_.membership.reset();
}

}  // namespace corral
