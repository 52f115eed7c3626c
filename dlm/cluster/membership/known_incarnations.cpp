#include "dlm/cluster/membership/known_incarnations.h"

#include <algorithm>
#include <iterator>

namespace corral::cluster {

void KnownIncarnations::set_timing(const Timing& timing) {
  timing_ = timing;
  monitor_.set_timing(timing);
  peers_.set_timing(timing);
}

void KnownIncarnations::scanned(const Scan& scan) {
  monitor_.scanned(scan.began, scan.ended, scan.slots);
  peers_.look(scan.ended);
  if (!scan.expelled) return;
  const std::map<std::string, Time> before = std::exchange(expelled_from_, {});
  expelled_.clear();
  for (const std::string& name : *scan.expelled) {
    const bool is_alive = std::ranges::any_of(occupied(), [&](const Slot* slot) {
      return slot->name == name && slot->state == SlotState::member && life(slot->id) == Life::alive;
    });
    const Duration notice = is_alive ? 2 * timing_.scan_interval : Duration::zero();
    const Time from = expelled_from_[name] = before.contains(name) ? before.at(name) : scan.ended + notice;
    if (scan.ended >= from) expelled_.insert(name);
  }
}

void KnownIncarnations::forget_outdated(const Scan& scan) {
  std::erase_if(refused_, [this](const Member& member) { return !monitor_.holds(member); });
  std::erase_if(last_message_, [this](const auto& one) { return !monitor_.holds(one.first); });
  to_be_fenced_.clear();
  notice_writing_again(scan);
}

/// A fenced incarnation can write again if an operator or agent was wrong, or if a delayed registration lands. It must
/// then be fenced again. One last heartbeat may legitimately land between the scan before the fence and the first scan
/// after it.
void KnownIncarnations::notice_writing_again(const Scan& scan) {
  for (auto one = fenced_.begin(); one != fenced_.end();) {
    auto& [member, fenced] = *one;
    bool writes = false;
    if (scan.began > fenced.since && monitor_.holds(member)) {
      const std::uint64_t heartbeat = monitor_.slot(member.node)->heartbeat;
      writes = fenced.heartbeat.value_or(heartbeat) != heartbeat;
      fenced.heartbeat = heartbeat;
    }
    one = writes ? fenced_.erase(one) : std::next(one);
  }
}

void KnownIncarnations::connected(Member peer) {
  const Slot* slot = monitor_.holds(peer) ? monitor_.slot(peer.node) : nullptr;
  peers_.connected(peer, slot != nullptr ? slot->name : peer.describe());
  refused_.erase(peer);
}

bool KnownIncarnations::refused(Member peer) {
  return !peers_.connected_to(peer) && refused_.insert(peer).second;
}

void KnownIncarnations::forget_leavers(const View& view, const std::set<Member>& unrecovered) {
  std::erase_if(leavers_,
                [&](const Member& leaver) { return !view.contains(leaver) && !unrecovered.contains(leaver); });
}

bool KnownIncarnations::begin_fencing(Member victim) {
  if (fenced_.contains(victim)) return false;
  to_be_fenced_.insert(victim);
  return being_fenced_.insert(victim).second;
}

void KnownIncarnations::end_fencing(Time now, Member victim, bool fenced) {
  being_fenced_.erase(victim);
  if (fenced) fenced_[victim] = {.since = now};
}

std::bitset<kSlots> KnownIncarnations::heard() const {
  std::bitset<kSlots> nodes;
  for (const Member& peer : peers_.heard())
    nodes.set(peer.node.value);
  return nodes;
}

bool KnownIncarnations::process_ended(Member member) const {
  if (!refused_.contains(member) || peers_.connected_to(member) || !monitor_.holds(member)) return false;
  const Slot& slot = *monitor_.slot(member.node);
  const Duration interval = std::chrono::milliseconds(slot.interval_ms);
  const Duration latency = std::chrono::milliseconds(slot.cycle_ms);
  return !slot.outlasted && monitor_.silence(member.node) >=
                                std::max(timing_.ended_after + 2 * latency, Timing::silence_of_exit(interval, latency));
}

bool KnownIncarnations::is_dead(Member member) const {
  return monitor_.life(member.node) == Life::dead || process_ended(member);
}

bool KnownIncarnations::is_gone(Member member) const {
  if (has_left(member)) return true;
  auto fenced = fenced_.find(member);
  if (fenced == fenced_.end() || monitor_.last_scan() <= fenced->second.since) return false;
  // If another node overwrote its slot, the time of its last heartbeat is unknown.
  if (!monitor_.holds(member)) return monitor_.last_scan() - fenced->second.since >= timing_.failure_timeout;
  return silence_to_come(member) <= Duration::zero() || process_ended(member);
}

Duration KnownIncarnations::silence_to_come(Member member) const {
  // Only after the fence is the slot's last heartbeat certainly the node's last.
  const std::uint32_t wait_ms = is_fenced(member) && holds(member) ? slot(member.node)->wait_ms : 0;
  const Duration wait = wait_ms != 0 ? std::chrono::milliseconds(wait_ms) : timing_.failure_timeout;
  return wait - monitor_.silence(member.node);
}

std::optional<Time> KnownIncarnations::last_message(Member member) const {
  const auto found = last_message_.find(member);
  return found != last_message_.end() ? std::optional(found->second) : std::nullopt;
}

bool KnownIncarnations::is_back(Member member) const {
  if (!monitor_.holds(member)) return false;
  const std::string& name = monitor_.slot(member.node)->name;
  return std::ranges::any_of(monitor_.occupied(),
                             [&](const Slot* other) { return other->id != member.node && other->name == name; });
}

bool KnownIncarnations::has_left(Member member) const {
  const Slot* slot = monitor_.slot(member.node);
  if (slot == nullptr || monitor_.holds(member)) return false;
  const bool freed = slot->state == SlotState::free && slot->incarnation == member.incarnation;
  return freed || leavers_.contains(member);
}

bool KnownIncarnations::is_to_be_fenced(Member member) const {
  return being_fenced_.contains(member) || to_be_fenced_.contains(member);
}

bool KnownIncarnations::joins(NodeId node) const {
  const Slot* slot = monitor_.slot(node);
  return slot != nullptr && slot->state == SlotState::joining && monitor_.life(node) == Life::alive &&
         !process_ended(slot->member());
}

bool KnownIncarnations::may_join(Member member) const {
  return monitor_.holds(member) && monitor_.slot(member.node)->state == SlotState::joining && !is_dead(member);
}

bool KnownIncarnations::is_expelled(Member member) const {
  return monitor_.holds(member) && expelled_.contains(monitor_.slot(member.node)->name);
}

const Slot* KnownIncarnations::sole_user() const {
  for (const Slot* slot : monitor_.occupied())
    if (slot->alone && monitor_.life(slot->id) == Life::alive) return slot;
  return nullptr;
}

}  // namespace corral::cluster
