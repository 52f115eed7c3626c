/// A node's membership: carries out what MembershipCore decides, with the area on the disk, the links and the fencer.
///
/// Two coroutines go on: one reads the area, one writes the own slot; a slow read does
/// not delay a heartbeat. Everything else follows from what they and the links bring. One life of the node: after
/// ended() it does nothing more; a node that comes back makes another one.
///
/// Everything runs on the executor's thread. Destroying it is the death of the node: no other node is told.
#pragma once

#include <cstdint>
#include <vector>

#include "base/async/sync.h"
#include "base/log.h"
#include "base/random.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/area/area_scanner.h"
#include "dlm/cluster/fencer.h"
#include "dlm/cluster/membership/heartbeat_latency.h"
#include "dlm/cluster/membership/membership_core.h"
#include "dlm/cluster/membership/membership_warnings.h"
#include "dlm/cluster/membership/node_fencing.h"
#include "dlm/cluster/net/link_provider.h"

namespace corral::cluster {

/// Told what the layers above must know, on the loop's thread; must not destroy the membership.
class MembershipUser {
 public:
  virtual ~MembershipUser() = default;
  virtual void view_installed(const ViewInstalled& event) = 0;
  /// The connection to a member of the view has broken.
  virtual void member_disconnected() {}
  /// This node has fenced that one.
  virtual void fenced(Member /*victim*/, const FencingTimes& /*times*/) {}
  /// Recovery may start; ends with Membership::recovered().
  virtual void recover(Member dead) = 0;
  virtual void node_recovered(Member gone) = 0;
  /// See LastToLeave; ends with Membership::volume_settled().
  virtual void last_to_leave() = 0;
  virtual void ended(const MembershipEnded& event) = 0;
  /// Called after each heartbeat and scan. Membership::may_serve() may have become true.
  virtual void lease_renewed() = 0;
};

class Membership final : private LinkUser {
 public:
  struct Environment {
    Executor& executor;
    ClusterArea area;
    Fencer& fencer;
    LinkProvider& links;
    MembershipUser& user;
    Logger log;
  };

  /// All of the environment outlives it. Begins at once.
  Membership(Environment environment, Header header, NodeOptions options, Random random);
  ~Membership() override;

  void recovered(Member dead);
  void journals_replayed() { core_.recoveries().journals_replayed(); }
  void volume_settled();
  void set_health(std::uint8_t health) { core_.set_health(health); }
  void set_addresses(std::vector<Address> addresses) { core_.set_addresses(std::move(addresses)); }
  void set_slot_settings(SlotSettings settings) { core_.set_slot_settings(std::move(settings)); }
  void set_final_mapping(SlotMapping mapping) { core_.set_final_mapping(mapping); }
  /// See MembershipCore::leave(); ended() tells when it is done.
  void leave();
  void leave_without_view();
  void test_links() { perform(core_.test_links(environment_.executor.now())); }
  void give_recovery_up(Member dead) { core_.recoveries().give_up(dead); }
  /// The judge of the filesystem's RetryGate. Its verdict may change with each lease_renewed().
  RetryGate::Verdict judge(const RetryGate::Failure& failure);
  /// False while a write to the cluster area is in flight.
  bool is_idle() const { return !own_slot_.locked() && !view_record_.locked() && !healing_.locked(); }
  bool may_serve() const { return core_.may_serve(environment_.executor.now()); }
  bool might_serve() const { return core_.may_serve(environment_.executor.recent()); }  ///< at Clock::recent()
  Time lease_end() const { return core_.node().lease.end(); }
  /// If this process exits, no other node counts it as dead before then (KnownIncarnations::process_ended()).
  Time exit_unnoticed_until() const { return exit_unnoticed_until_; }
  const MembershipCore& core() const { return core_; }
  const NodeFencing& fencing() const { return fencing_; }
  const MembershipWarnings& warnings() const { return warnings_; }
  const HeartbeatLatency& heartbeat_latency() const { return latency_; }

 private:
  void received(Member from, std::span<const std::byte> message) override;
  void connected(Member peer) override;
  void disconnected(Member peer) override;
  void refused(Member peer) override;
  void version_differs(Member /*peer*/) override { look_again_.set(); }

  void perform(Actions actions);
  void perform_one(Action action);
  Task<void> scan_loop();
  Task<void> heartbeat_loop();
  Task<void> beat(Time due, Duration interval);
  bool stood_still(std::optional<Time> since) const;
  Task<void> look_first();
  Task<Result<>> give_key_up();
  bool is_final(const Error& not_admitted);
  Task<Result<>> write_claim(ClaimSlot action);
  Task<void> carry_out(ClaimSlot action);
  Task<void> carry_out(FenceNode action);
  Task<void> carry_out(RecordView action);
  Task<void> carry_out(FreeSlot action);
  Task<Result<>> free_slot(FreeSlot action);
  Task<void> heal_area();
  void update_peers();
  void note_disk_size();
  Task<void> look_at_size();
  Task<void> tell(MembershipEnded event);

  Environment environment_;
  MembershipCore core_;
  AreaHealer healer_;
  AreaScanner scanner_;
  MembershipWarnings warnings_;
  NodeFencing fencing_;
  Link* link_ = nullptr;
  std::vector<Peer> peers_;
  Event look_again_;
  Signal scanned_;
  HeartbeatLatency latency_;
  Time exit_unnoticed_until_{};
  Time looked_{};  ///< begin of the last scan that was taken in
  bool looks_at_size_ = false;
  std::optional<Time> not_admitted_since_;  ///< the disk has rejected every registration or claim since
  bool admission_refused_ = false;
  /// A slot has one writer at a time: heartbeats, claim and freeing of the own slot take turns.
  Mutex own_slot_;
  /// So have views: a member may find a view on the disk, and go on to the next, while the disk has not answered the
  /// write yet. Two writes on their way would be torn together by a power cut, and with them both copies.
  Mutex view_record_;
  /// A slot that is restored just after it was freed would bring its dead owner back.
  Mutex healing_;
  Scope scope_;
};

}  // namespace corral::cluster
