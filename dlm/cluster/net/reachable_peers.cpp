#include "dlm/cluster/net/reachable_peers.h"

#include <algorithm>

namespace corral::cluster {

namespace {
/// This many reconnects within this many failure timeouts count as flapping.
constexpr std::size_t kReconnectsOfFlapping = 3;
constexpr int kTimeoutsRemembered = 6;
/// Longer than the retry delay of a refused node.
constexpr Duration kSmallPacketsRemembered = std::chrono::minutes(2);
}  // namespace

void ReachablePeers::connected(Member peer, const std::string& name) {
  Route& route = routes_[name];
  if (route.lost == peer && broke_alone(route)) route.returns.push_back(now_);
  Link& link = links_[peer] = {.name = name, .since = now_};
  link.steady = is_steady(link);
}

void ReachablePeers::proven(Member peer) {
  auto link = links_.find(peer);
  if (link == links_.end()) return;
  link->second.proven = true;
  routes_[link->second.name].only_small_packets.reset();
}

void ReachablePeers::disconnected(Member peer) {
  const auto link = links_.extract(peer);
  if (link.empty()) return;
  Route& route = routes_[link.mapped().name];
  route.lost = peer;
  route.lost_at = now_;
  if (lacks_proof(link.mapped())) route.only_small_packets = now_;
}

void ReachablePeers::resumed(Member peer) {
  const auto link = links_.find(peer);
  if (link == links_.end()) return;
  std::deque<Time>& returns = routes_[link->second.name].returns;
  if (!returns.empty() && returns.back() == link->second.since) returns.pop_back();
  link->second.steady = is_steady(link->second);
}

void ReachablePeers::look(Time now) {
  now_ = now;
  for (auto& [name, route] : routes_) {
    while (!route.returns.empty() && now - route.returns.front() > kTimeoutsRemembered * timing_.failure_timeout)
      route.returns.pop_front();
  }
  for (auto& [peer, link] : links_) {
    link.steady = link.steady || is_steady(link);
    if (lacks_proof(link)) routes_[link.name].only_small_packets = now;
  }
}

/// A peer sends its probe at once, unless it exits at that moment.
bool ReachablePeers::lacks_proof(const Link& link) const {
  return !link.proven && now_ - link.since >= timing_.failure_timeout / 5;
}

/// True if another connection held meanwhile, or no other broke at about the same time.
bool ReachablePeers::broke_alone(const Route& route) const {
  const bool another_held =
      std::ranges::any_of(links_, [&](const auto& other) { return other.second.since < route.lost_at; });
  const bool another_broke = std::ranges::any_of(routes_, [&](const auto& other) {
    const Route& its = other.second;
    return &its != &route && its.lost.incarnation && route.lost_at - its.lost_at <= timing_.failure_timeout &&
           its.lost_at - route.lost_at <= timing_.failure_timeout;
  });
  return another_held || !another_broke;
}

bool ReachablePeers::is_steady(const Link& link) const {
  const auto route = routes_.find(link.name);
  return route == routes_.end() || route->second.returns.size() < kReconnectsOfFlapping ||
         now_ - link.since >= timing_.failure_timeout;
}

bool ReachablePeers::hears(Member peer) const {
  const auto link = links_.find(peer);
  return link != links_.end() && link->second.steady && link->second.proven;
}

std::vector<Member> ReachablePeers::heard() const {
  std::vector<Member> peers;
  for (const auto& [peer, link] : links_)
    if (hears(peer)) peers.push_back(peer);
  return peers;
}

bool ReachablePeers::only_small_packets(const std::string& name) const {
  const auto route = routes_.find(name);
  return route != routes_.end() && route->second.only_small_packets &&
         now_ - *route->second.only_small_packets <= kSmallPacketsRemembered;
}

std::vector<std::string> ReachablePeers::peers_dropping_large_packets() const {
  std::vector<std::string> names;
  for (const auto& [name, route] : routes_)
    if (only_small_packets(name)) names.push_back(name);
  return names;
}

}  // namespace corral::cluster
