/// The peers that a node hears: those whose connection carries whatever is sent, and goes on doing so. What a node
/// hears it says in its slot, and members that do not hear each other are a split; so a connection that is of no use
/// must not count as one. Pure.
///
/// Two kinds of trouble look well for a moment, again and again:
///
///   small packets only   Somewhere on the way a smaller packet size (MTU) is set, and what is larger vanishes. A
///                        connection comes to stand, and hangs with the first long message. So each end begins with a
///                        proof (proof_of_link()), longer than any packet, and hears its peer when it has arrived
///                        whole.
///   breaks and returns   Each time all members begin their locks anew. When a connection to the same life of a peer
///                        has come back for the third time within a few failure timeouts, the peer is heard again when
///                        it has held for a whole one. Members wait less long for each other, so that is a split.
///                        Where all of a node's connections break together none is worse than the others: the network
///                        or the node itself is to blame. Members that hear each other all the while put such a node
///                        out; where there are none, all go on as soon as the network does.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "cluster/member.h"
#include "cluster/timing.h"

namespace corral::cluster {

class HeardPeers {
 public:
  explicit HeardPeers(const Timing& timing) : timing_(timing) {}

  /// There is a connection to this life of the node of that name. `proves`: it will send a proof.
  void connected(Member peer, const std::string& name, bool proves);
  /// Its proof has arrived.
  void proven(Member peer);
  void disconnected(Member peer);
  /// The node has another slot now, and so no connections; what it knows of the peers' hosts stays.
  void forget_connections() { links_.clear(); }
  /// Time has passed: connections that have held may count again.
  void look(Time now);

  bool connected_to(Member peer) const { return links_.contains(peer); }
  bool hears(Member peer) const;
  std::vector<Member> heard() const;
  const auto& links() const { return links_; }
  /// True from when a connection to that node broke before its proof had arrived, or has waited for it for long, until
  /// a proof arrives, or nothing was heard of the node for minutes.
  bool only_small_packets(const std::string& name) const;
  /// The names of all those.
  std::vector<std::string> with_small_packets_only() const;

 private:
  struct Link {
    std::string name;
    Time since;
    bool proven = false;
    bool steady = false;
  };
  /// What is known of the way to a node, whichever life it has.
  struct Way {
    Member lost{};  ///< the life to which the last connection broke
    Time lost_at{};
    std::deque<Time> returns{};                ///< when a connection to the same life came back
    std::optional<Time> only_small_packets{};  ///< seen last
  };

  bool broke_alone(const Way& way) const;
  bool is_steady(const Link& link) const;
  bool lacks_proof(const Link& link) const;

  Timing timing_;
  Time now_{};
  std::map<Member, Link> links_;
  std::map<std::string, Way> ways_;
};

}  // namespace corral::cluster
