/// Tells an outage of the whole array from one host's loss of its disk. The hosts' paths return seconds apart, and the
/// first node to be back would otherwise fence the others. No I/O.
///
/// Every conclusion here only postpones a fence or an error, so a wrong one costs time and never safety. Leases expire
/// as usual. The evidence needs no message of its own:
///
/// - A node whose path is back knows that its own heartbeats have paused too.
/// - A node whose commands fail knows that the others' pings have paused too, because a ping follows a successful scan.
#pragma once

#include <bitset>
#include <chrono>
#include <optional>

#include "base/disk/retry_gate.h"
#include "dlm/cluster/membership/this_node.h"

namespace corral::cluster {

class ArrayOutage {
 public:
  /// Added to the failure timeout of a member whose path is not back yet. It covers multipathd's longest default
  /// interval between checks (20 s), and a command timeout (30 s) with the login after it.
  static constexpr Duration kPathGrace = std::chrono::seconds(60);
  /// The longest outage that a node survives if its commands fail instead of waiting.
  static constexpr Duration kLongestFailure = std::chrono::seconds(120);

  explicit ArrayOutage(const ThisNode& node) : node_(node) {}

  void heartbeat_written(Time now);
  void scanned(const Scan& scan);
  void scan_failed(Time now) { scan_failed_ = now; }
  /// Another member has read the disk.
  void pinged(Time now);

  /// The slots of the members that are not dead yet, however long they have been silent: they lost the disk together
  /// with this node, and are still connected.
  std::bitset<kSlots> awaited() const;
  /// True while this node, whose commands fail, should wait for the disk because the other members lost it too.
  bool is_shared(Time now) const;
  /// What becomes of a command of the filesystem that has failed.
  RetryGate::Verdict judge(const RetryGate::Failure& failure, Time now) const;
  /// True until a scan has shown whether the disk was away at that time.
  bool needs_scan(Time failed) const { return scan_began_ < failed && scan_failed_ < failed; }

 private:
  /// Heartbeats and pings are at most a tenth of the timeout apart, plus the disk's latency. After a change of the
  /// setting, the longer timeout covers those that still follow the old pace.
  Duration shortest_outage() const { return node_.timing.failure_timeout / 4; }
  bool has_company() const;

  const ThisNode& node_;
  std::optional<Time> written_;  ///< the completion of the last successful heartbeat
  std::optional<Time> back_;     ///< the end of this node's last outage
  Time scan_began_{};            ///< of the last successful scan
  Time scan_failed_{};
  Time readable_again_{};  ///< the end of the first successful scan after the last failed one
  Time pinged_{};
  Time pings_resumed_{};
};

}  // namespace corral::cluster
