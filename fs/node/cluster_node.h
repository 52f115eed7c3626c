/// This process as one node of a cluster: joins through the cluster area, keeps the view, runs the lock manager, has
/// the dead fenced and their journals replayed, and leaves. What a mount of a shared volume needs beside the
/// filesystem.
///
/// The story of a life:
///
///   join()       Membership claims a slot (its number is that of the journal) and comes into a view. Each view goes to
///                the lock manager, with all lives that are gone and not known to be recovered. The first member
///                replays every dirty journal of the volume before it asks for any lock and before others are let in.
///   serving      The filesystem takes its glocks from lock_space(), and processes their locks on files from
///                file_locks(). They are certain while the node holds its lease: when heartbeats fail, requests wait,
///                and go on or fail as the disk says.
///   a node dies  The leader of the view, the lowest member that lives, has it fenced and waits until its lease has run
///                out. The leader's node then replays the journal on the disk, beside the mount (journal_recovery.h),
///                holding locks that pass those of the dead; tells the filesystem what was changed under its caches;
///                and tells membership, which frees the slot. Every node that sees the slot free lets the lock manager
///                give the dead one's locks on. If the leader dies meanwhile, the next one begins again: replaying is
///                idempotent.
///   leave()      After the filesystem has let go of everything: out of the view in order, then the key is given up.
///                The last node to leave adds to the volume's totals what dead nodes had counted.
///   the end      Fenced, removed or failed: the locks are void at once, the filesystem is told to withdraw (on_lost),
///                and nothing is sent any more. Another ClusterNode may come after it, as a new incarnation; the host
///                stays up.
///
/// One thread. Everything waits by coroutines on the executor; destroying the node is its death.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <vector>

#include "base/async/sync.h"
#include "base/disk/io_scheduler.h"
#include "base/disk/write_gate.h"
#include "base/log.h"
#include "base/random.h"
#include "dlm/cluster/membership.h"
#include "dlm/lock_manager.h"
#include "fs/core/filesystem.h"
#include "fs/node/absent_nodes.h"
#include "fs/node/dlm_file_locks.h"
#include "fs/node/dlm_lock_space.h"
#include "fs/node/fencing_monitor.h"
#include "fs/node/file_notices.h"
#include "fs/node/journal_recovery.h"
#include "fs/node/node_events.h"
#include "fs/node/node_incarnation.h"
#include "fs/node/node_lease.h"
#include "fs/snapshot/snapshots.h"

namespace corral {

class ClusterNode final : private cluster::MembershipUser, private cluster::LinkProvider {
 public:
  /// All outlive the node.
  struct Environment {
    Executor& executor;
    Device& volume;      ///< from which journals are replayed; writes to it go through `writes`
    WriteGate& writes;   ///< through which the filesystem writes: held while the lease has run out, shut with the node
    RetryGate& retries;  ///< above `writes`; the membership is its judge
    IoScheduler& scheduler;          ///< above `retries`
    snapshot::Snapshots& snapshots;  ///< above `scheduler`
    cluster::LinkProvider& links;
    cluster::Fencer& fencer;
    LogSink& log;
  };

  ClusterNode(Environment environment, cluster::ClusterArea area, cluster::Header header, cluster::NodeOptions options,
              Random random);
  ~ClusterNode() override;

  /// Returns when this node is a member and its lock manager runs; the volume's journals are clean or being recovered.
  /// Errors: why it was not let in, or what could not be replayed.
  Task<Result<>> join();
  /// In place of join(): continues the incarnation of the process before an upgrade (node_handover.h). Callbacks for
  /// the inherited glocks and file notices wait until end_handover(). `saved` must outlive the call.
  Task<Result<>> resume(const SavedNode& saved);
  void end_handover();
  /// Why the node cannot be handed over, however long it pauses; or nothing.
  std::string lasting_obstacle_to_handover() const;
  /// While paused, other nodes' callbacks and notices wait.
  void set_paused(bool paused);
  /// True if the node can be saved now.
  bool is_idle() const;
  SavedNode save(const std::function<bool(GlockName)>& stays_held) const;

  /// After join().
  LockSpace& lock_space() { return *lock_space_; }
  DlmFileLocks& file_locks() { return *file_locks_; }
  Link& link() { return *link_; }
  dlm::LockManager& lock_manager() { return *incarnation_.lock_manager; }
  const dlm::LockManager& lock_manager() const { return *incarnation_.lock_manager; }
  JournalId journal() const { return JournalId(incarnation_.self.node.value); }
  /// Why it is no member any more.
  const std::optional<Error>& end_reason() const { return incarnation_.ended; }
  Member self() const { return incarnation_.self; }
  /// Null while the node is not (or no more) in the cluster.
  const cluster::Membership* membership() const { return incarnation_.membership.get(); }
  const std::set<Member>& unrecovered() const { return incarnation_.unrecovered; }
  /// True if another node has been unreachable or unrecovered for a failure timeout.
  bool is_waiting_too_long() const { return incarnation_.is_waiting_too_long(); }
  const std::map<Member, Error>& replay_failures() const { return recovery_.failures(); }
  const std::map<Member, Obstacle>& obstacles() const { return notices_->obstacles(); }
  /// Links that lose large packets; after the membership's end, as it knew them last.
  std::vector<cluster::PoorLink> poor_links() const;
  /// After the membership's end, this is what it knew last.
  bool is_losing_partition() const;
  /// As this node has last read them.
  const cluster::Settings& settings() const { return header_.settings; }
  Duration failure_timeout() const { return cluster::Timing::of(header_.settings).failure_timeout; }
  /// To be told of what they see.
  NodeLease& lease() { return lease_; }
  NodeEvents& events() { return events_; }
  AbsentNodes& absent_nodes() { return absent_nodes_; }
  const AbsentNodes& absent_nodes() const { return absent_nodes_; }
  /// Where the other nodes listen; after the membership's end, as it knew them last.
  cluster::Contacts contacts() const { return {header_.cluster, header_.secret, last_peers_}; }
  /// A member's name from its slot, or its numbers if the slot has been reused.
  std::string name_of(Member member) const { return incarnation_.name_of(member); }
  const std::string& name() const { return incarnation_.name; }

  /// The mounted filesystem, to be told of journals that were replayed. It is taken away before it is unmounted.
  void set_filesystem(Filesystem& filesystem);
  /// Returns when no replay that is under way counts on the filesystem. From now on nothing waits for long for what
  /// nodes have that are not recovered.
  Task<void> take_filesystem_away();
  /// Called once, on the loop's thread, when the node is a member no more without having left: nothing may be served,
  /// nothing written. Not from within any call of the node's.
  std::function<void(const Error& reason)> on_lost;
  /// Optional. Called when an operator has changed the settings, before a heartbeat says that this node has them.
  std::function<void()> on_settings;
  /// Optional. Runs for each member that has died, and the whole cluster's recovery waits for it (recovery_hook.h).
  std::function<Task<void>(std::string dead, std::string json)> recovery_hook;
  /// Optional. Tells the last node to leave which mapping the volume stays bound to (mapping_check.h).
  std::function<Task<std::optional<cluster::SlotMapping>>(bool node_lost)> mapping_to_keep;
  bool runs_recovery_hook() const { return incarnation_.recovery_hooks != 0; }
  /// Returns when the hosts of all members see so much of the volume's disk. ENXIO where some do not within the failure
  /// timeout, although they have looked again: with their names, and what to do.
  Task<Result<>> wait_until_all_see(std::uint64_t bytes);

  /// See MembershipCore::test_links().
  void test_links() {
    if (incarnation_.membership && !incarnation_.ended) incarnation_.membership->test_links();
  }
  /// 0 to 100: what this node says of itself to the others (health_check.h).
  void set_health(std::uint8_t health);
  /// What its slot says from the next heartbeat on.
  void set_addresses(std::vector<cluster::Address> addresses);
  void set_slot_settings(cluster::SlotSettings settings);
  /// The filesystem has withdrawn: the node ends as if it had died, and the others recover its journal.
  void fail(const Error& reason);
  /// Leaves in order, after the filesystem was unmounted. Gives up after three failure timeouts; the others then take
  /// the node for dead, and find its journal clean.
  Task<void> leave();

 private:
  // MembershipUser
  void view_installed(const cluster::ViewInstalled& event) override;
  void fenced(Member victim, const cluster::FencingTimes& times) override;
  void recover(Member dead) override;
  void node_recovered(Member gone) override;
  void last_to_leave() override;
  void ended(const cluster::MembershipEnded& event) override;
  void lease_renewed() override;
  void member_disconnected() override;
  // LinkProvider: the lock manager's end of the links opens along with membership's.
  Link& open(Member self) override;
  void set_peers(std::vector<cluster::Peer> peers) override;
  void close() override;
  std::uint32_t packet_bytes(Member peer) const override { return environment_.links.packet_bytes(peer); }
  cluster::LinkQuality quality(Member peer) override { return environment_.links.quality(peer); }

  Task<Result<>> start_membership();
  Task<void> limit_resuming();
  bool needs_recovery_hook(Member gone) const;
  Task<void> run_hook_and_enter_view(Member dead);
  void enter_view();
  void join_snapshots();
  Obstacle own_obstacle() const;
  void share_obstacles();
  Task<void> depend_on(Task<Result<>> work);
  Task<void> end_vain_waits();
  Task<void> settle_volume();
  void end(const Error& reason);
  Task<void> tell_lost(Error reason);

  Environment environment_;
  cluster::ClusterArea area_;
  cluster::Header header_;
  cluster::NodeOptions options_;
  Random random_;
  NodeIncarnation incarnation_;
  NodeEvents events_;
  NodeLease lease_;
  FencingMonitor fencing_;
  JournalRecovery recovery_;
  AbsentNodes absent_nodes_{incarnation_};
  std::vector<cluster::Peer> last_peers_;
  View view_;                  ///< the newest that was installed
  bool fencing_kept_ = false;  ///< fencing_.maintain() runs
  bool left_ = false;
  bool has_older_peer_ = false;
  bool lost_partition_ = false;
  const SavedNode* resumed_ = nullptr;  ///< during resume()
  std::vector<cluster::PoorLink> last_poor_links_;
  Link* link_ = nullptr;
  std::unique_ptr<DlmLockSpace> lock_space_;
  std::unique_ptr<DlmFileLocks> file_locks_;
  std::unique_ptr<FileNotices> notices_;
  std::unique_ptr<Scope> work_;
};

}  // namespace corral
