/// One life of a mount: the opened device, the node's membership of the cluster where the volume belongs to one, and
/// the mounted volume. A mount has one after the other under the same mount in the kernel; nothing of one is left when
/// the next begins, its I/O and its key on the disk included.
///
/// begin() and end() once each; end() also after a failed begin(). One thread.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/async/cancellation_token.h"
#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/disk/storage_device.h"
#include "base/host_watchdog.h"
#include "base/log.h"
#include "base/result.h"
#include "fs/core/filesystem.h"
#include "fs/fsck/working_copy.h"
#include "fs/mount/options/mount_arguments.h"
#include "fs/node/cluster_mount.h"
#include "fs/node/mount_hints.h"
#include "fs/node/node_devices.h"

namespace corral {

class MountLife {
 public:
  /// All outlive it.
  MountLife(EventLoop& loop, const MountArguments& arguments, LogSink& log);

  /// Opens the device, joins the cluster, mounts the volume. `device_claimed`: StorageOptions::claimed. Errors say what
  /// to do; ECANCELED after give_up().
  Task<Result<>> begin(bool clustered, bool device_claimed);
  /// What the process before an upgrade has left of its incarnation.
  struct Inherited {
    const SavedNode* node;  ///< null on a single-node mount
    DeviceInheritance device;
    FileDescriptor listener;
    FileDescriptor watchdog;
    std::optional<MountHints> hints;
    /// Called before anything is done that outdates the saved state.
    std::function<void()> before_first_change;
  };
  /// In place of begin(). It returns without suspending after the volume is mounted.
  Task<Result<>> resume(Inherited inherited);
  /// Ends the incarnation as a loss.
  void lose(const Error& reason);
  /// After begin(): more that must be done before the life serves, and that give_up() ends as well.
  Task<Result<>> go_on_beginning(Task<Result<>> step);
  /// If begin() is under way, it is not wanted any more: it waits no longer for other nodes, a thaw or an
  /// operator, and returns as soon as the device lets it. The node leaves in order, so the others need not fence it.
  void give_up();
  /// Unmounts the volume, leaves the cluster, closes the device; what a lost life has not written stays so. Errors:
  /// what could not be written.
  Task<Result<>> end();
  /// After a loss: lets go of the device, and of the host's watchdog, without waiting for end().
  Task<void> close_device();

  bool is_mounted() const { return filesystem_ != nullptr; }
  /// True while begin() waits until another node thaws the volume.
  bool waits_for_thaw() const;
  int watchdog() const { return watchdog_.descriptor(); }
  Filesystem& filesystem() { return *filesystem_; }
  StorageDevice& device() { return *device_; }
  /// Null where the volume is no cluster's.
  ClusterNode* node() { return cluster_ ? &cluster_->node() : nullptr; }
  /// Null where the volume is no cluster's.
  const MappingGuard* mapping() const { return node_devices_ ? &node_devices_->mapping : nullptr; }
  /// Null where the volume is no cluster's.
  PathGate* paths() { return node_devices_ ? &node_devices_->paths : nullptr; }
  snapshot::Snapshots& snapshots() { return node_devices_ ? node_devices_->snapshots : sole_devices_->snapshots; }
  /// The socket on which the node listens for others.
  int listener() const { return cluster_->listener(); }

  /// Why nothing is served and written any more.
  struct Loss {
    Error reason;
    bool may_rejoin;  ///< the cluster has taken this node for dead, or the disk has failed it: the volume is sound
    bool by_partition = false;
  };
  const std::optional<Loss>& loss() const { return loss_; }
  /// Told when there is one.
  std::function<void()> on_loss;
  /// Told of the volume's settings before the node joins, and whenever they change. It must call
  /// ClusterNode::set_slot_settings().
  std::function<void(ClusterNode& node)> on_settings;
  /// NodeLease's on_uncertain and on_doubt, NodeEvents' on_event and on_sight.
  std::function<void()> on_uncertain;
  std::function<void(bool doubt)> on_doubt;
  /// PathGate's hooks of the same names.
  std::function<Task<void>()> hold_kernel_writes;
  std::function<void()> release_kernel_writes;
  std::function<void(std::string event, std::string json)> on_event;
  std::function<void(std::string json)> on_sight;
  /// Told by end() of the links that lost large packets, if this life has met any.
  std::function<void(std::vector<cluster::PoorLink> links)> on_poor_links;

 private:
  Task<Result<>> open_join_and_mount(bool clustered, bool device_claimed);
  Task<Result<>> while_beginning(Task<Result<>> step);
  Task<Result<>> cancellation_scope(Task<Result<>> step);
  Task<void> stop_beginning();
  Task<Result<>> join();
  void follow_settings();
  Task<Result<>> resume_node();
  Task<Result<>> mount();
  Device& device_of_filesystem();
  void note_loss(const Error& reason, bool may_rejoin);
  void withdrew(const Error& reason);
  void node_lost(const Error& reason);

  EventLoop& loop_;
  const MountArguments& arguments_;
  LogSink& log_;
  HostWatchdog watchdog_;  ///< runs from joining until nothing of this life can reach the disk any more
  std::unique_ptr<StorageDevice> device_;
  std::unique_ptr<NodeDevices> node_devices_;  ///< the same; where the volume is a cluster's
  /// In their place without a cluster. The gate stops queued writes after a withdraw.
  struct SoleDevices {
    SoleDevices(Executor& executor, Device& device)
        : writes(executor, device), scheduled(executor, writes), snapshots(executor, scheduled, device) {}
    WriteGate writes;
    IoScheduler scheduled;
    snapshot::Snapshots snapshots;
  };
  std::unique_ptr<SoleDevices> sole_devices_;
  /// The same; for a read-only mount without a cluster, which replays journals in memory.
  std::unique_ptr<fsck::WorkingCopy> in_memory_;
  std::unique_ptr<ClusterMount> cluster_;  ///< the same
  std::unique_ptr<Filesystem> filesystem_;
  std::optional<Inherited> inherited_;      ///< during resume()
  std::unique_ptr<MemoizedDevice> layout_;  ///< during resume() with hints
  std::optional<Loss> loss_;
  bool beginning_ = false;
  bool joining_ = false;
  bool given_up_ = false;
  CancellationToken token_;  ///< of the steps that wait for glocks
  Signal begun_;             ///< beginning_ is over
  Scope giving_up_;
};

}  // namespace corral
