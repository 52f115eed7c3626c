#include "dlm/cluster/membership/membership_warnings.h"

#include <utility>

#include "dlm/cluster/membership/clock_difference.h"

namespace corral::cluster {

namespace {
/// The interval at which a warning is repeated.
constexpr Duration kWarningInterval = std::chrono::minutes(1);
}  // namespace

std::string PoorLink::describe() const {
  const std::string lost = packet_bytes != 0 ? fmt::format("those of {} bytes", packet_bytes) : "large ones";
  return fmt::format(
      "node {}: small packets arrive, {} do not (MTU mismatch?): set the same MTU on both hosts and on all switches "
      "between them",
      name, lost);
}

void MembershipWarnings::warn(const std::string& text) {
  const Time now = executor_.now();
  std::erase_if(warned_, [now](const auto& said) { return now - said.second >= kWarningInterval; });
  if (warned_.try_emplace(text, now).second) log_.warning("{}", text);
}

void MembershipWarnings::heartbeat_took(Duration latency) {
  constexpr std::chrono::milliseconds kUnit(1);
  if (latency < core_.timing().slow_heartbeat() || executor_.now() < next_latency_warning_) return;
  next_latency_warning_ = executor_.now() + kWarningInterval;
  log_.warning("a heartbeat took {} ms, and the failure timeout is {} ms: {}", latency / kUnit,
               core_.timing().failure_timeout / kUnit, kSlowHeartbeatAdvice);
}

void MembershipWarnings::scanned() {
  look_for_slots();
  look_at_clocks();
  look_at_links();
  look_for_awaited();
}

void MembershipWarnings::look_for_awaited() {
  const std::bitset<kSlots> awaited = core_.outage().awaited();
  for (const Slot* slot : core_.monitor().occupied()) {
    if (!awaited[slot->id.value] || core_.monitor().silence(slot->id) < core_.timing().failure_timeout) continue;
    warn(
        fmt::format("node {} has not reached the disk since an outage of the array, and is fenced unless its path "
                    "returns within {} s",
                    slot->name, ArrayOutage::kPathGrace / std::chrono::seconds(1)));
  }
}

/// A new node has to wait if no slot is free and dead nodes are not recovered yet.
void MembershipWarnings::look_for_slots() {
  if (core_.phase() != MembershipCore::Phase::starting) return;
  const SlotMonitor& monitor = core_.monitor();
  const std::vector<const Slot*> occupied = monitor.occupied();
  if (occupied.size() < core_.node().options.journals) return;
  if (std::ranges::all_of(occupied, [&monitor](const Slot* slot) { return monitor.life(slot->id) == Life::alive; }))
    warn(fmt::format("waiting for a free journal: all {} are in use, and the mount fails unless a node leaves soon",
                     core_.node().options.journals));
  for (const Slot* slot : occupied) {
    if (monitor.life(slot->id) != Life::dead) continue;
    warn(fmt::format(
        "waiting for a free journal: all {} are in use, one of them by node {}, which has died and is not recovered "
        "yet; corral status shows what blocks the recovery, and a spare journal (corral journals add) avoids this wait",
        core_.node().options.journals, slot->name));
  }
}

void MembershipWarnings::look_at_clocks() {
  const SlotMonitor& monitor = core_.monitor();
  for (const Slot* slot : monitor.occupied()) {
    if (monitor.life(slot->id) != Life::alive || slot->member() == core_.self()) continue;
    SeenHeartbeat& seen = seen_[slot->id];
    if (seen.member == slot->member() && slot->heartbeat < seen.heartbeat + 2) continue;
    const SeenHeartbeat before = std::exchange(seen, {slot->member(), slot->heartbeat, monitor.last_scan()});
    if (before.member != slot->member()) continue;
    // A stalled write or read makes a heartbeat old, so the difference must hold for its least and its greatest age.
    const WallTime now = executor_.clock().wall();
    const auto seconds = clock_difference(*slot, Duration::zero(), now);
    const auto if_old = clock_difference(*slot, executor_.now() - before.scan_began, now);
    if (!seconds || !if_old || (*seconds < 0) != (*if_old < 0) || !clocks_told_.insert(slot->member()).second) continue;
    log_.warning("the clock of node {}'s host is {} this host's: one of them is wrong", slot->name,
                 describe_clock_difference(*seconds));
  }
}

void MembershipWarnings::look_at_links() {
  for (const auto& [peer, link] : core_.node().incarnations.peers().links())
    if (const std::uint32_t bytes = links_.packet_bytes(peer); bytes != 0) packet_bytes_[link.name] = bytes;
  // A joiner with this problem learns of it from its refusal.
  if (core_.phase() != MembershipCore::Phase::member) return;
  for (const PoorLink& link : poor_links())
    warn("link to " + link.describe());
}

std::vector<PoorLink> MembershipWarnings::poor_links() const {
  std::vector<PoorLink> links;
  for (std::string& name : core_.node().incarnations.peers().peers_dropping_large_packets()) {
    const auto known = packet_bytes_.find(name);
    links.push_back({std::move(name), known != packet_bytes_.end() ? known->second : 0});
  }
  return links;
}

void MembershipWarnings::note_foreigner(const Slot& slot) {
  if (core_.phase() != MembershipCore::Phase::member || core_.monitor().life(slot.id) != Life::alive) return;
  warn(no_common_version({slot.name, slot.protocols()}, core_.node().speaker()));
}

}  // namespace corral::cluster
