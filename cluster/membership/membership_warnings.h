/// Warns operators, in the log of one node, of what is wrong in the cluster as its membership sees it: a lack of slots,
/// hosts whose clocks are wrong, links that lose large packets, programs that nodes cannot talk to.
///
/// What stays wrong is said again every minute, and a clock once for each life.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/log.h"
#include "base/task.h"
#include "cluster/membership/membership_core.h"
#include "cluster/net/link_provider.h"

namespace corral::cluster {

/// A link on which small packets arrive and large ones do not.
struct PoorLink {
  std::string name;            ///< the node's
  std::uint32_t packet_bytes;  ///< length of those that do not; 0: not known

  /// With what to do about it.
  std::string describe() const;
};

class MembershipWarnings {
 public:
  /// All outlive it.
  MembershipWarnings(const MembershipCore& core, const LinkProvider& links, Executor& executor, Logger log)
      : core_(core), links_(links), executor_(executor), log_(std::move(log)) {}

  void warn(const std::string& text);
  /// The area was read.
  void scanned();
  /// The two nodes have no version of the protocol in common.
  void note_foreigner(const Slot& slot);

  std::vector<PoorLink> poor_links() const;

 private:
  void look_for_slots();
  void look_at_clocks();
  void look_at_links();

  const MembershipCore& core_;
  const LinkProvider& links_;
  Executor& executor_;
  Logger log_;
  std::map<std::string, Time> warned_;                 ///< what was said lately, and when
  std::set<Member> clocks_told_;                       ///< lives whose hosts' clocks the log has told of
  std::map<std::string, std::uint32_t> packet_bytes_;  ///< of links, by the node's name
};

}  // namespace corral::cluster
