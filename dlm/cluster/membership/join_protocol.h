/// The join protocol, from the first scan of the area to the first view. The object exists only that long. Its phases
/// are:
///
///     starting   looks for a usable slot
///     claiming   has written its claim, and waits to see whether it holds
///     asking     has the slot, and asks the members for admission
///     electing   no member is alive: fences the dead, records its own view, and waits to see whether that holds
///
/// If it loses the slot to another node, or its record lands too late, the node restarts as a new incarnation.
#pragma once

#include <optional>
#include <variant>
#include <vector>

#include "base/random.h"
#include "dlm/cluster/membership/this_node.h"

namespace corral::cluster {

/// The join phases, followed by those of a member (dlm/cluster/membership/membership_core.h).
enum class MembershipPhase { starting, claiming, asking, electing, member, ended };

class JoinProtocol {
 public:
  JoinProtocol(ThisNode& node, Random random) : node_(node), random_(random) {}

  /// The result of joining.
  struct FirstView {
    ViewRecord record;
    bool founded;  ///< this node formed the cluster
  };

  MembershipPhase phase() const { return static_cast<MembershipPhase>(phase_.index()); }

  /// Takes a scan of the area. Returns this node's view if it is now a member.
  [[nodiscard]] std::optional<FirstView> scanned(const Scan& scan);
  /// Takes the result of the claim write.
  void claimed(Time now, const Result<>& result);
  /// While electing: takes the result of the view write.
  void recorded(Time now, bool written);
  /// While asking: a member has refused this node, at least with this slot.
  void refused(const MembershipMessage& reply);

 private:
  // In the order of MembershipPhase.
  struct Starting {};
  struct Claiming {
    std::optional<Time> written{};
  };
  struct Asking {
    Time unheard_since;  ///< when it last reached all possibly live members, or began to ask
  };
  struct Electing {
    Time unheard_since;                ///< carried over from the asking phase
    std::optional<Time> looked{};      ///< start of the scan on which the record is based
    std::optional<Time> holds_from{};  ///< a scan from this time on shows whether the record holds
    std::optional<Time> torn_since{};  ///< a lower slot could not be read
    bool is_recording() const { return looked && !holds_from; }
  };

  void restart();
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
  std::optional<Time> first_scan_;   ///< start of the search for a slot
  std::optional<Time> all_free_at_;  ///< when a scan found all slots free, just before this node's claim
  std::uint32_t claims_ = 0;         ///< made so far
};

}  // namespace corral::cluster
