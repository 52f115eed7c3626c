#include "dlm/cluster/net/reachable_peers.h"

#include "test/support/catch.h"

using namespace corral;
using namespace corral::cluster;
using namespace std::chrono_literals;

namespace {
const Timing kTiming = Timing::of({});
constexpr Member kPeer{NodeId(1), Incarnation(7)};

void connect(ReachablePeers& peers, Member peer, const std::string& name) {
  peers.connected(peer, name);
  peers.proven(peer);
}
}  // namespace

TEST_CASE("a peer is heard when its proof has arrived") {
  ReachablePeers peers(kTiming);
  Time now = Time{} + 100s;
  peers.look(now);
  peers.connected(kPeer, "b");
  CHECK((peers.connected_to(kPeer) && !peers.hears(kPeer) && !peers.only_small_packets("b")));
  peers.look(now += kTiming.link_grace);
  CHECK(peers.only_small_packets("b"));
  peers.proven(kPeer);
  CHECK((peers.hears(kPeer) && !peers.only_small_packets("b")));
  CHECK(peers.heard() == std::vector{kPeer});
  CHECK(peers.peers_dropping_large_packets().empty());

  peers.disconnected(kPeer);
  CHECK_FALSE(peers.hears(kPeer));
}

TEST_CASE("a connection that came back again and again has to hold before it counts") {
  ReachablePeers peers(kTiming);
  Time now = Time{} + 100s;
  peers.look(now);
  connect(peers, kPeer, "b");
  for (int returns = 1; returns <= 3; ++returns) {
    CHECK(peers.hears(kPeer));
    peers.disconnected(kPeer);
    peers.look(now += 1s);
    connect(peers, kPeer, "b");
  }
  CHECK_FALSE(peers.hears(kPeer));
  // Its next incarnation uses the same network path.
  constexpr Member kNext{NodeId(2), Incarnation(8)};
  peers.disconnected(kPeer);
  connect(peers, kNext, "b");
  CHECK_FALSE(peers.hears(kNext));
  peers.look(now += kTiming.failure_timeout);
  CHECK(peers.hears(kNext));
}

TEST_CASE("connections that break together count again as soon as they are back") {
  constexpr Member kThird{NodeId(2), Incarnation(7)};
  ReachablePeers peers(kTiming);
  Time now = Time{} + 100s;
  peers.look(now);
  connect(peers, kPeer, "b");
  connect(peers, kThird, "c");
  const auto break_all = [&] {
    peers.disconnected(kPeer);
    peers.look(now += 500ms);
    peers.disconnected(kThird);
    peers.look(now += 1s);
    connect(peers, kThird, "c");
    connect(peers, kPeer, "b");
    peers.look(now += 1s);
  };
  for (int i = 0; i < 5; ++i)
    break_all();
  CHECK(peers.heard() == std::vector{kPeer, kThird});
  // A link that breaks alone counts as flapping.
  for (int i = 0; i < 3; ++i) {
    peers.disconnected(kPeer);
    peers.look(now += 1s);
    connect(peers, kPeer, "b");
  }
  CHECK(peers.heard() == std::vector{kThird});
}

TEST_CASE("a node that is started again and again has a sound connection") {
  ReachablePeers peers(kTiming);
  peers.look(Time{} + 100s);
  for (std::uint64_t life = 1; life < 10; ++life) {
    const Member peer{NodeId(1), Incarnation(life)};
    connect(peers, peer, "b");
    CHECK(peers.hears(peer));
    peers.disconnected(peer);
  }
}
