/// A node's way into the cluster, from the first look at the area to the first view. It exists as long as that takes.
///
///     starting   looks for a slot that it can have
///     claiming   has asked to write its claim, and waits whether it holds
///     asking     has the slot, and asks the members to let it in
///     electing   no member lives: fences the dead, records a view of its own, waits whether that holds
///
/// Where the slot turns out to be another node's, or the record came too late, it begins anew, as another life.
#pragma once

#include <optional>
#include <variant>
#include <vector>

#include "base/random.h"
#include "cluster/membership/this_node.h"

namespace corral::cluster {

/// Of a membership: those of the way in, then the others (cluster/membership/membership_core.h).
enum class MembershipPhase { starting, claiming, asking, electing, member, ended };

class WayIn {
 public:
  WayIn(ThisNode& node, Random random) : node_(node), random_(random) {}

  /// Where the way ends.
  struct FirstView {
    ViewRecord record;
    bool founded;  ///< by this node, for no member lived
  };

  MembershipPhase phase() const { return static_cast<MembershipPhase>(phase_.index()); }

  /// A reading of the area. Returns the view that this node is in now, if it is in one.
  [[nodiscard]] std::optional<FirstView> scanned(const Scan& scan);
  /// The claim was written (or why not).
  void claimed(Time now, const Result<>& result);
  /// While electing: the view of its own was recorded, or could not be.
  void recorded(Time now, bool written);
  /// While asking: a member does not let this node in, at least not with this slot.
  void refused(const MembershipMessage& answer);

 private:
  // In the order of MembershipPhase.
  struct Starting {};
  struct Claiming {
    std::optional<Time> written{};
  };
  struct Asking {
    Time unheard_since;  ///< when it last heard all members that may live, or began to ask
  };
  struct Electing {
    Time unheard_since;                ///< of the asking before it
    std::optional<Time> looked{};      ///< begin of the reading on which the record stands
    std::optional<Time> holds_from{};  ///< a reading begun then or later tells whether the record holds
    std::optional<Time> torn_since{};  ///< a lower slot could not be read
    bool is_recording() const { return looked && !holds_from; }
  };

  void begin_anew();
  void look_for_slot(const Scan& scan);
  int cost_of(const Slot& free) const;
  void claim(NodeId node, std::optional<Member> victim);
  void check_claim(const Scan& scan);
  std::optional<FirstView> ask(const Scan& scan);
  void ask_members(const Scan& scan);
  bool may_live(Member member) const;
  bool a_member_may_live() const;
  bool a_lower_joiner_may_live() const;
  std::optional<Member> unheard_member() const;
  bool is_in_vain(const Scan& scan, Member unheard) const;
  Error unreachable(Member member) const;
  std::optional<FirstView> elect(const Scan& scan);
  std::optional<FirstView> check_election(const Scan& scan);
  bool fence_all_dead();
  bool is_unopposed(Time now) const;
  bool a_lower_slot_is_torn(const Scan& scan);

  ThisNode& node_;
  Random random_;
  std::variant<Starting, Claiming, Asking, Electing> phase_;
  std::optional<Time> first_scan_;   ///< since this node looks for a slot
  std::optional<Time> all_free_at_;  ///< a reading found no slot taken, and this node's claim followed at once
  std::uint32_t claims_ = 0;         ///< made so far
};

}  // namespace corral::cluster
