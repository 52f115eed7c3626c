#include "cluster/net/heard_peers.h"

#include <algorithm>

namespace corral::cluster {

namespace {
/// This many reconnects within this many failure timeouts count as flapping.
constexpr std::size_t kReturnsOfTheUnsteady = 3;
constexpr int kTimeoutsRemembered = 6;
/// Longer than the retry delay of a refused node.
constexpr Duration kSmallPacketsRemembered = std::chrono::minutes(2);
}  // namespace

void HeardPeers::connected(Member peer, const std::string& name, bool proves) {
  Way& way = ways_[name];
  if (way.lost == peer && broke_alone(way)) way.returns.push_back(now_);
  Link& link = links_[peer] = {.name = name, .since = now_, .proven = !proves};
  link.steady = is_steady(link);
}

void HeardPeers::proven(Member peer) {
  auto link = links_.find(peer);
  if (link == links_.end()) return;
  link->second.proven = true;
  ways_[link->second.name].only_small_packets.reset();
}

void HeardPeers::disconnected(Member peer) {
  const auto link = links_.extract(peer);
  if (link.empty()) return;
  Way& way = ways_[link.mapped().name];
  way.lost = peer;
  way.lost_at = now_;
  if (lacks_proof(link.mapped())) way.only_small_packets = now_;
}

void HeardPeers::look(Time now) {
  now_ = now;
  for (auto& [name, way] : ways_) {
    while (!way.returns.empty() && now - way.returns.front() > kTimeoutsRemembered * timing_.failure_timeout)
      way.returns.pop_front();
  }
  for (auto& [peer, link] : links_) {
    link.steady = link.steady || is_steady(link);
    if (lacks_proof(link)) ways_[link.name].only_small_packets = now;
  }
}

/// A peer sends its probe at once, unless it exits at that moment.
bool HeardPeers::lacks_proof(const Link& link) const {
  return !link.proven && now_ - link.since >= timing_.failure_timeout / 5;
}

/// True if another connection held meanwhile, or no other broke at about the same time.
bool HeardPeers::broke_alone(const Way& way) const {
  const bool another_held =
      std::ranges::any_of(links_, [&](const auto& other) { return other.second.since < way.lost_at; });
  const bool another_broke = std::ranges::any_of(ways_, [&](const auto& other) {
    const Way& its = other.second;
    return &its != &way && its.lost.incarnation && way.lost_at - its.lost_at <= timing_.failure_timeout &&
           its.lost_at - way.lost_at <= timing_.failure_timeout;
  });
  return another_held || !another_broke;
}

bool HeardPeers::is_steady(const Link& link) const {
  const auto way = ways_.find(link.name);
  return way == ways_.end() || way->second.returns.size() < kReturnsOfTheUnsteady ||
         now_ - link.since >= timing_.failure_timeout;
}

bool HeardPeers::hears(Member peer) const {
  const auto link = links_.find(peer);
  return link != links_.end() && link->second.steady && link->second.proven;
}

std::vector<Member> HeardPeers::heard() const {
  std::vector<Member> peers;
  for (const auto& [peer, link] : links_)
    if (hears(peer)) peers.push_back(peer);
  return peers;
}

bool HeardPeers::only_small_packets(const std::string& name) const {
  const auto way = ways_.find(name);
  return way != ways_.end() && way->second.only_small_packets &&
         now_ - *way->second.only_small_packets <= kSmallPacketsRemembered;
}

std::vector<std::string> HeardPeers::with_small_packets_only() const {
  std::vector<std::string> names;
  for (const auto& [name, way] : ways_)
    if (only_small_packets(name)) names.push_back(name);
  return names;
}

}  // namespace corral::cluster
