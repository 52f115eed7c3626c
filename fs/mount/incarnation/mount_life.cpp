#include "fs/mount/incarnation/mount_life.h"

#include <algorithm>
#include <thread>

#include "base/disk/iscsi/iscsi_device.h"
#include "base/system_random.h"
#include "dlm/cluster/access/vacancy_watch.h"
#include "dlm/cluster/access/volume_gate.h"
#include "fs/core/space/shared_totals.h"
#include "fs/fuse/kernel/caller_groups.h"

namespace corral {

namespace {
/// A cancelled start that takes longer than this ends like a crash, and the others recover the node.
constexpr Duration kTimeToGiveUp = std::chrono::seconds(60);

/// On a small host, more threads would only take CPU time from the applications.
unsigned suitable_threads() {
  return std::min(std::thread::hardware_concurrency() / 8 * 2, 4u);
}
}  // namespace

MountLife::MountLife(EventLoop& loop, const MountArguments& arguments, LogSink& log)
    : loop_(loop),
      arguments_(arguments),
      log_(log),
      token_(loop.executor()),
      begun_(loop.executor()),
      giving_up_(loop.executor()) {}

Task<Result<>> MountLife::begin(bool clustered, bool device_claimed) {
  Result<> begun = co_await while_beginning(open_join_and_mount(clustered, device_claimed));
  if (given_up_) co_return fail(ECANCELED, "the mount was shut down");
  if (begun && loss_) co_return std::unexpected(loss_->reason);
  co_return begun;
}

Task<Result<>> MountLife::resume(Inherited inherited) {
  inherited_ = std::move(inherited);
  watchdog_.inherit(std::move(inherited_->watchdog));
  const Result<> begun = co_await begin(inherited_->node != nullptr, true);
  inherited_.reset();
  layout_.reset();
  co_return begun;
}

void MountLife::lose(const Error& reason) {
  note_loss(reason, true);
  if (cluster_) cluster_->node().fail(reason);
  if (filesystem_) filesystem_->volume().withdraw(reason);
}

Task<Result<>> MountLife::go_on_beginning(Task<Result<>> step) {
  return while_beginning(cancellation_scope(std::move(step)));
}

Task<Result<>> MountLife::cancellation_scope(Task<Result<>> step) {
  const CancellationScope on(token_);
  co_return co_await step;
}

Task<Result<>> MountLife::while_beginning(Task<Result<>> step) {
  beginning_ = true;
  Result<> done = co_await step;
  beginning_ = false;
  begun_.notify_all();
  co_return done;
}

Task<Result<>> MountLife::open_join_and_mount(bool clustered, bool device_claimed) {
  // A cluster node writes heartbeats even if the mount is read-only.
  cluster::Purpose purpose = inherited_ ? cluster::Purpose::resume : cluster::Purpose::join;
  if (!clustered) purpose = arguments_.filesystem.read_only ? cluster::Purpose::read : cluster::Purpose::write;
  const DeviceInheritance inheritance = inherited_ ? inherited_->device : DeviceInheritance();
  CO_TRY(cluster::OpenedVolume opened,
         co_await cluster::open_volume(loop_, arguments_.device, purpose, device_claimed, inheritance));
  device_ = std::move(opened.device);
  if (!clustered) sole_devices_ = std::make_unique<SoleDevices>(loop_.executor(), *device_);
  if (purpose == cluster::Purpose::read)
    in_memory_ = std::make_unique<fsck::WorkingCopy>(loop_.executor(), sole_devices_->scheduled);
  if (opened.watch != nullptr)
    opened.watch->on_arrival = [this](const Error& reason) {
      note_loss(reason, false);
      if (filesystem_) filesystem_->volume().withdraw(reason);
    };
  if (auto* lun = dynamic_cast<IscsiDevice*>(device_.get())) {
    lun->session().on_delay = [log = Logger(log_)](const std::string& message) { log.warning("{}", message); };
    lun->session().on_sense = [log = Logger(log_), lun](const scsi::Command&, const scsi::Outcome& outcome) {
      if (scsi::is_pool_warning(outcome.sense)) log.warning("{}: {}", lun->name(), scsi::describe(outcome));
    };
  }
  if (const std::string remark = device_->remark(); !remark.empty()) Logger(log_).info("{}", remark);
  if (const Result<> begun = device_->carry_on_threads(loop_, arguments_.threads.value_or(suitable_threads())); !begun)
    Logger(log_).warning("{}; the main thread handles all direct I/O", begun.error().describe());
  if (inherited_ && inherited_->hints)
    layout_ = co_await prefetch_layout(loop_.executor(), *device_, *inherited_->hints);
  if (clustered && !given_up_) CO_TRY_VOID(co_await join());
  if (!given_up_) CO_TRY_VOID(co_await cancellation_scope(mount()));
  co_return Result<>{};
}

Task<Result<>> MountLife::join() {
  node_devices_ = std::make_unique<NodeDevices>(loop_.executor(), *device_);
  node_devices_->paths.hold_kernel_writes = hold_kernel_writes;
  node_devices_->paths.release_kernel_writes = release_kernel_writes;
  FileDescriptor listener = inherited_ ? std::move(inherited_->listener) : FileDescriptor();
  CO_TRY(cluster_, co_await ClusterMount::prepare(loop_, *node_devices_, watchdog_, arguments_.node, log_,
                                                  random_seed(), std::move(listener), layout_.get()));
  ClusterNode& node = cluster_->node();
  node.on_settings = [this] { follow_settings(); };
  follow_settings();
  node.on_lost = [this](const Error& reason) { node_lost(reason); };
  node.lease().on_uncertain = on_uncertain;
  node.lease().on_doubt = on_doubt;
  node.events().on_event = on_event;
  node.events().on_sight = on_sight;
  if (given_up_) co_return Result<>{};
  if (inherited_) co_return co_await resume_node();
  joining_ = true;
  Result<> joined = co_await node.join();
  joining_ = false;
  if (joined) cluster_->report_displaced_member();
  if (joined) co_await cluster_->report_device_change(loop_.clock().wall(), Logger(log_));
  co_return joined;
}

void MountLife::follow_settings() {
  device_->outlast_outages(cluster_->node().failure_timeout());
  cluster_->follow_settings();
  if (on_settings) on_settings(cluster_->node());
}

Task<Result<>> MountLife::resume_node() {
  inherited_->before_first_change();
  CO_TRY_VOID(co_await cluster_->node().resume(*inherited_->node));
  if (auto* lun = dynamic_cast<IscsiDevice*>(device_.get())) {
    // They do no harm, because fencing removes all registrations of a key.
    if (const Result<> removed = co_await lun->remove_stale_registrations(ReservationKey(inherited_->node->key));
        !removed)
      Logger(log_).warning("cannot remove the registrations of earlier iSCSI sessions: {}", removed.error().describe());
  }
  co_return Result<>{};
}

/// There is no filesystem to ask yet. Only a freeze conflicts with the mode in which a mount requests the freeze glock.
bool MountLife::waits_for_thaw() const {
  if (!beginning_ || joining_ || inherited_ || given_up_ || loss_ || filesystem_ || !cluster_) return false;
  const dlm::LockManager& locks = cluster_->node().lock_manager();
  return locks.running() && std::ranges::any_of(locks.dump(dlm::DumpScope::waited_for).resources, [](const auto& one) {
           return one.name == glock_resource(kFreezeGlock) && one.blocked_by.empty();
         });
}

Device& MountLife::device_of_filesystem() {
  return in_memory_ ? *in_memory_ : snapshots().device();
}

Task<Result<>> MountLife::mount() {
  Filesystem::Environment environment{.executor = loop_.executor(),
                                      .device = device_of_filesystem(),
                                      .log = log_,
                                      .random_seed = random_seed(),
                                      .in_additional_groups = in_additional_groups,
                                      .withdrawn = [this](const Error& reason) { withdrew(reason); }};
  if (cluster_) {
    environment.lock_space = &cluster_->node().lock_space();
    environment.journal = cluster_->node().journal();
    environment.first_mounter = false;
  }
  if (layout_) environment.handover = {.layout = layout_.get(), .log = inherited_->hints->log};
  CO_TRY(filesystem_, co_await Filesystem::mount(environment, arguments_.filesystem));
  if (!cluster_) co_return Result<>{};
  cluster_->node().set_filesystem(*filesystem_);
  // The node may have lost its membership before there was a filesystem to withdraw.
  if (loss_) filesystem_->volume().withdraw(loss_->reason);
  // After an upgrade or a rejoin, this node's statfs_change file has deltas that df on other nodes must ask for.
  if (filesystem_->volume().writable()) filesystem_->allocator().totals().counted();
  co_return Result<>{};
}

void MountLife::give_up() {
  if (!beginning_ || std::exchange(given_up_, true)) return;
  token_.cancel();
  if (!cluster_) return;
  // Leaving cancels the join. After the join, the filesystem must release its locks first, and end() leaves.
  giving_up_.spawn(joining_ ? cluster_->node().leave() : cluster_->node().take_filesystem_away());
  giving_up_.spawn(stop_beginning());
}

Task<void> MountLife::stop_beginning() {
  const Time limit = loop_.executor().now() + kTimeToGiveUp;
  while (beginning_ && loop_.executor().now() < limit)
    static_cast<void>(co_await begun_.wait_until(limit));
  if (beginning_) cluster_->node().fail(Error(ECANCELED, "the mount was shut down"));
}

void MountLife::note_loss(const Error& reason, bool may_rejoin) {
  if (loss_) return;
  loss_ = Loss{reason, may_rejoin, cluster_ && cluster_->node().is_losing_partition()};
  if (on_loss) on_loss();
}

/// The next incarnation would hit the same corruption.
void MountLife::withdrew(const Error& reason) {
  if (sole_devices_) sole_devices_->writes.shut(Error(EIO, "the filesystem has withdrawn: " + reason.message()));
  // The filesystem may be the first to notice that its locks are void.
  if (cluster_ && cluster_->node().end_reason()) return node_lost(*cluster_->node().end_reason());
  note_loss(reason, cluster_ != nullptr && reason.kind() == ErrorKind::device);
  if (cluster_) cluster_->node().fail(reason);
}

void MountLife::node_lost(const Error& reason) {
  note_loss(reason, true);
  if (filesystem_) filesystem_->volume().withdraw(reason);
}

Task<void> MountLife::close_device() {
  if (device_) co_await device_->close();
  if (const Result<> stopped = watchdog_.stop(); !stopped) Logger(log_).error("{}", stopped.error().describe());
}

/// Leaves the cluster, on a clean shutdown, after the filesystem has released everything.
Task<Result<>> MountLife::end() {
  co_await giving_up_.join();
  Result<> unmounted;
  if (filesystem_) {
    if (cluster_) co_await cluster_->node().take_filesystem_away();
    unmounted = co_await filesystem_->unmount();
  }
  filesystem_.reset();
  if (cluster_) co_await cluster_->node().leave();
  if (cluster_ && on_poor_links && !cluster_->node().poor_links().empty()) on_poor_links(cluster_->node().poor_links());
  cluster_.reset();
  co_await close_device();
  node_devices_.reset();
  in_memory_.reset();
  sole_devices_.reset();
  device_.reset();
  co_return unmounted;
}

}  // namespace corral
