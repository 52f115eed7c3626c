/// The incarnations that are asking to join. Every member tracks them, because it may become the leader. The leader
/// admits the eligible ones into the next view.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <vector>

#include "dlm/cluster/membership/recoveries.h"
#include "dlm/cluster/membership/this_node.h"

namespace corral::cluster {

class Joiners {
 public:
  Joiners(ThisNode& node, const Recoveries& recoveries) : node_(node), recoveries_(recoveries) {}

  /// Returns false if it has asked already.
  bool add(Member joiner) { return joiners_.try_emplace(joiner).second; }
  void view_installed();
  /// Called on the leader. Admits the joiners that the scan shows to be eligible, and sends the others a refusal.
  void admit(const Scan& scan);

  /// The joiners that can be in the next view.
  std::vector<Member> admitted() const;
  /// The names of all joiners, admitted or not.
  std::set<NameDigest> names() const;

 private:
  struct Joiner {
    std::optional<Time> asked;  ///< end of the first scan as leader after its request
    bool admitted = false;      ///< it is eligible
  };

  bool look_at(Member joiner, Joiner& state, const Scan& scan);
  std::optional<MembershipMessage> objection_to(Member joiner, const Joiner& state) const;
  bool has_to_wait(Member joiner) const;
  bool is_reached_by_all(Member joiner) const;
  bool reaches_admitted(Member joiner) const;

  ThisNode& node_;
  const Recoveries& recoveries_;
  std::map<Member, Joiner> joiners_;
};

}  // namespace corral::cluster
