#include "dlm/cluster/net/reachable_peers.h"

#include "test/support/catch.h"

using namespace corral;
using namespace corral::cluster;
using namespace std::chrono_literals;

namespace {
const Timing kTiming = Timing::of({});
constexpr Member kPeer{NodeId(1), Incarnation(7)};
}  // namespace

TEST_CASE("a peer is heard when its proof has arrived") {
  ReachablePeers peers(kTiming);
  Time now = Time{} + 100s;
  peers.look(now);
  peers.connected(kPeer, "b", true);
  CHECK((peers.connected_to(kPeer) && !peers.hears(kPeer) && !peers.only_small_packets("b")));
  peers.look(now += kTiming.link_grace);
  CHECK(peers.only_small_packets("b"));
  peers.proven(kPeer);
  CHECK((peers.hears(kPeer) && !peers.only_small_packets("b")));
  CHECK(peers.heard() == std::vector{kPeer});
  CHECK(peers.peers_dropping_large_packets().empty());

  // A peer that sends no probe is an older release.
  peers.disconnected(kPeer);
  CHECK_FALSE(peers.hears(kPeer));
  peers.connected(kPeer, "b", false);
  CHECK(peers.hears(kPeer));
}

TEST_CASE("a connection that came back again and again has to hold before it counts") {
  ReachablePeers peers(kTiming);
  Time now = Time{} + 100s;
  peers.look(now);
  peers.connected(kPeer, "b", false);
  for (int returns = 1; returns <= 3; ++returns) {
    CHECK(peers.hears(kPeer));
    peers.disconnected(kPeer);
    peers.look(now += 1s);
    peers.connected(kPeer, "b", false);
  }
  CHECK_FALSE(peers.hears(kPeer));
  // Its next incarnation uses the same network path.
  constexpr Member kNext{NodeId(2), Incarnation(8)};
  peers.disconnected(kPeer);
  peers.connected(kNext, "b", false);
  CHECK_FALSE(peers.hears(kNext));
  peers.look(now += kTiming.failure_timeout);
  CHECK(peers.hears(kNext));
}

TEST_CASE("connections that break together count again as soon as they are back") {
  constexpr Member kThird{NodeId(2), Incarnation(7)};
  ReachablePeers peers(kTiming);
  Time now = Time{} + 100s;
  peers.look(now);
  peers.connected(kPeer, "b", false);
  peers.connected(kThird, "c", false);
  const auto break_all = [&] {
    peers.disconnected(kPeer);
    peers.look(now += 500ms);
    peers.disconnected(kThird);
    peers.look(now += 1s);
    peers.connected(kThird, "c", false);
    peers.connected(kPeer, "b", false);
    peers.look(now += 1s);
  };
  for (int i = 0; i < 5; ++i)
    break_all();
  CHECK(peers.heard() == std::vector{kPeer, kThird});
  // A link that breaks alone counts as flapping.
  for (int i = 0; i < 3; ++i) {
    peers.disconnected(kPeer);
    peers.look(now += 1s);
    peers.connected(kPeer, "b", false);
  }
  CHECK(peers.heard() == std::vector{kThird});
}

TEST_CASE("a node that is started again and again has a sound connection") {
  ReachablePeers peers(kTiming);
  peers.look(Time{} + 100s);
  for (std::uint64_t life = 1; life < 10; ++life) {
    const Member peer{NodeId(1), Incarnation(life)};
    peers.connected(peer, "b", false);
    CHECK(peers.hears(peer));
    peers.disconnected(peer);
  }
}
