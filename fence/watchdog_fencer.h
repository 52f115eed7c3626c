/// Fencing by the watchdog of each node's own host, for disks that keep no node from writing: a node that does not
/// write its heartbeat any more stops feeding the watchdog, which then resets its host. The others wait until that must
/// have happened.
///
/// A node feeds it while it writes its heartbeat and reads the cluster's view, both within the lease. So the last time
/// is at most a lease after the last heartbeat, the reset at most the watchdog's time after that, and the life can
/// write nothing more when it has been silent for Timing::reset_after. An operator's word counts as well (corral fence
/// ack), and that its node has come back.
///
/// A living node that the others put out still feeds its watchdog, and ends by itself (Arbiter::judge).
#pragma once

#include <map>

#include "dlm/cluster/timing.h"
#include "fence/fencing.h"

namespace corral {

class WatchdogFencer final : public cluster::Fencer {
 public:
  /// The watchdog runs, with the time that Timing says.
  WatchdogFencer(FencingParts parts, const cluster::Header& header)
      : parts_(std::move(parts)), cluster_(header.cluster), timing_(cluster::Timing::of(header.settings)) {}

  std::uint64_t key_of(Member member) const override { return fencing_key(cluster_, member, FencingWay::host); }
  Task<Result<>> fence(Member victim, std::optional<Duration> silence) override;
  void keep_alive() override { parts_.watchdog.keep_alive(); }
  void set_timing(const cluster::Timing& timing) override { timing_ = timing; }
  std::optional<std::chrono::seconds> watchdog_timeout() const override { return parts_.watchdog.timeout(); }
  void set_watchdog_timeout(std::chrono::seconds timeout) override;

 private:
  Duration silence_of(Member victim, std::optional<Duration> seen);

  FencingParts parts_;
  cluster::Uuid cluster_;
  cluster::Timing timing_;
  std::chrono::seconds refused_{};       ///< the timeout that the driver did not take at the last attempt
  std::map<Member, Time> without_slot_;  ///< first call for lives whose slots were written over
};

}  // namespace corral
