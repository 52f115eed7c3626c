/// Logs warnings about cluster problems that membership can see: no free slot, unsynchronised clocks, MTU mismatches
/// and incompatible releases.
///
/// A persistent problem is logged once a minute, and a wrong clock once per incarnation.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/log.h"
#include "dlm/cluster/membership/membership_core.h"
#include "dlm/cluster/net/link_provider.h"

namespace corral::cluster {

/// A link that drops large packets.
struct PoorLink {
  std::string name;            ///< the peer's name
  std::uint32_t packet_bytes;  ///< size of the dropped packets; 0 if unknown

  /// The warning, including advice.
  std::string describe() const;
};

inline constexpr const char* kSlowHeartbeatAdvice =
    "reduce the load on the disk and the host, or raise the failure timeout (corral config)";

class MembershipWarnings {
 public:
  /// All arguments must outlive this object.
  MembershipWarnings(const MembershipCore& core, const LinkProvider& links, Executor& executor, Logger log)
      : core_(core), links_(links), executor_(executor), log_(std::move(log)) {}

  void warn(const std::string& text);
  /// Called after each scan of the area.
  void scanned();
  void heartbeat_took(Duration latency);
  /// Reports two nodes that have no protocol version in common.
  void note_foreigner(const Slot& slot);

  std::vector<PoorLink> poor_links() const;

 private:
  void look_for_slots();
  void look_at_clocks();
  void look_at_links();
  void look_for_awaited();

  const MembershipCore& core_;
  const LinkProvider& links_;
  Executor& executor_;
  Logger log_;
  std::map<std::string, Time> warned_;  ///< recent warnings and their times
  /// A heartbeat that is two later than this one has read its clock after the scan began.
  struct SeenHeartbeat {
    Member member;
    std::uint64_t heartbeat = 0;
    Time scan_began;
  };
  std::map<NodeId, SeenHeartbeat> seen_;
  Time next_latency_warning_{};
  std::set<Member> clocks_told_;                       ///< incarnations whose clocks were reported
  std::map<std::string, std::uint32_t> packet_bytes_;  ///< link warnings, by node name
};

}  // namespace corral::cluster
