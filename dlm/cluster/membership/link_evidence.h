/// Gathers what this node knows about the causes of partitions: its carrier, its lossy links, and the outcome of recent
/// partitions. The node publishes that in its slot, so that all members judge the same evidence (arbitration.h). This
/// class does no I/O.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "dlm/cluster/area/slot_monitor.h"
#include "dlm/cluster/net/link_provider.h"

namespace corral::cluster {

class LinkEvidence {
 public:
  explicit LinkEvidence(const Timing& timing) : timing_(timing) {}
  void set_timing(const Timing& timing) { timing_ = timing; }

  /// Takes one peer's counters, once for each scan.
  void sampled(Time now, Member peer, const LinkQuality& quality);
  /// A partition has ended without this node.
  void evicted(Time now, const std::string& name) { evicted_[name] = now; }
  /// A partition has ended, in which only its name has saved this node.
  void disputed(Time now, const std::string& name) { disputed_[name] = now; }
  /// Do not call this during a partition, whose verdict would change.
  void forget_old(Time now);

  SlotEvidence published(const SlotMonitor& monitor) const;

 private:
  struct Link {
    LinkQuality last;
    Time sampled_at;
    /// The last two samples with losses. A single one proves nothing, because TCP also probes for a late ACK.
    std::optional<Time> last_loss;
    std::optional<Time> loss_before;
  };

  Timing timing_;
  std::map<Member, Link> links_;
  std::optional<Time> unplugged_at_;
  std::map<std::string, Time> evicted_;
  std::map<std::string, Time> disputed_;
};

}  // namespace corral::cluster
