/// Tracks which peers this node can reach, meaning that their connection reliably carries messages of any size. Each
/// node publishes this set in its slot, and members that cannot reach each other are partitioned. A useless connection
/// must therefore not count. No I/O.
///
/// Two faults repeatedly look healthy for a moment:
///
/// - An MTU mismatch. The connection opens, and then hangs on the first long message. Each side therefore starts with a
///   probe (proof_of_link()) that is larger than any packet, and counts its peer only when the whole probe has arrived.
/// - Flapping. Each reconnect forces a lock recovery on all members. After the third reconnect to the same incarnation
///   within a few failure timeouts, the connection must stay up for a whole one before it counts. Members do not wait
///   that long, so this becomes a partition.
///
/// If all of a node's connections break together, no single link is to blame. Members that stayed connected evict such
/// a node. If there are none, all continue as soon as the network recovers.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "dlm/cluster/member.h"
#include "dlm/cluster/timing.h"

namespace corral::cluster {

class ReachablePeers {
 public:
  explicit ReachablePeers(const Timing& timing) : timing_(timing) {}
  void set_timing(const Timing& timing) { timing_ = timing; }

  /// A connection to this incarnation of the named node is up.
  void connected(Member peer, const std::string& name);
  /// The peer's probe has arrived.
  void proven(Member peer);
  void disconnected(Member peer);
  /// The peer's last connection ended with an upgrade, which says nothing about the network.
  void resumed(Member peer);
  /// This node has changed slots and lost its connections. Its knowledge of the peers' hosts is kept.
  void forget_connections() { links_.clear(); }
  /// Called periodically. Connections that have stayed up may count again.
  void look(Time now);

  bool connected_to(Member peer) const { return links_.contains(peer); }
  bool hears(Member peer) const;
  std::vector<Member> heard() const;
  const auto& links() const { return links_; }
  /// True once a connection to that node has broken or timed out before its probe arrived. It resets when a probe
  /// arrives, or after some minutes without contact.
  bool only_small_packets(const std::string& name) const;
  /// The names of all such nodes.
  std::vector<std::string> peers_dropping_large_packets() const;

 private:
  struct Link {
    std::string name;
    Time since;
    bool proven = false;
    bool steady = false;
  };
  /// The state of the network path to a node, across its incarnations.
  struct Route {
    Member lost{};  ///< the incarnation whose connection broke last
    Time lost_at{};
    std::deque<Time> returns{};                ///< times of reconnects to the same incarnation
    std::optional<Time> only_small_packets{};  ///< when last observed
  };

  bool broke_alone(const Route& route) const;
  bool is_steady(const Link& link) const;
  bool lacks_proof(const Link& link) const;

  Timing timing_;
  Time now_{};
  std::map<Member, Link> links_;
  std::map<std::string, Route> routes_;
};

}  // namespace corral::cluster
