#include "dlm/cluster/access/clone_detector.h"

#include <algorithm>
#include <bitset>
#include <tuple>

#include <fmt/format.h>
#include <fmt/ranges.h>

namespace corral::cluster {

namespace {

/// A live node normally writes several heartbeats in this time.
constexpr Duration kSomeHeartbeats = std::chrono::milliseconds(150);

/// Orders the versions of a slot in time. An incarnation frees its slot after its last heartbeat, and a later
/// incarnation has a higher number (JoinProtocol::claim).
auto age_of(const Slot& slot) {
  return std::tuple(slot.incarnation, slot.state == SlotState::free, slot.heartbeat);
}

Task<void> ask_into(CloneDetector& clone_detector, ClusterArea area, Slot node, std::vector<std::string>& elsewhere) {
  const NodeId own = node.id;
  std::string name = node.name;
  const SameDisk reply = co_await clone_detector.ask(area, std::move(node), own);
  if (reply == SameDisk::no) elsewhere.push_back(std::move(name));
}

}  // namespace

bool is_between_reads(const Slot& before, const Slot& said, const Slot& after) {
  return age_of(before) <= age_of(said) && age_of(said) <= age_of(after);
}

Task<Result<std::vector<std::string>>> find_nodes_elsewhere(Executor& executor, CloneDetector& clone_detector,
                                                            ClusterArea area) {
  CO_TRY(const std::vector<FoundSlot> before, co_await area.read_slots(kSlots));
  std::vector<std::string> elsewhere;
  const auto in_use = [](const FoundSlot& found) { return found.slot && found.slot->state != SlotState::free; };
  std::vector<FoundSlot> slots = before;
  if (std::ranges::any_of(before, in_use)) {
    co_await executor.sleep_for(kSomeHeartbeats);
    CO_TRY(slots, co_await area.read_slots(kSlots));
  }
  // A node whose heartbeat shows here uses this disk, so there is no need to query it.
  std::bitset<kSlots> beats;
  for (std::size_t i = 0; i < slots.size(); ++i)
    beats[i] = before[i].slot && slots[i].slot && age_of(*before[i].slot) != age_of(*slots[i].slot);
  Scope asked(executor);
  for (std::size_t i = 0; i < slots.size(); ++i) {
    // A running cluster must admit its nodes whatever a former member does, and not wait for a host that is off.
    const bool is_last_member = beats.none() && slots[i].slot && !slots[i].slot->addresses.empty();
    if ((in_use(slots[i]) && !beats[i]) || is_last_member)
      asked.spawn(ask_into(clone_detector, area, *std::move(slots[i].slot), elsewhere));
  }
  co_await asked.join();
  std::ranges::sort(elsewhere);
  // A node that has returned in another slot is listed twice.
  elsewhere.erase(std::ranges::unique(elsewhere).begin(), elsewhere.end());
  co_return elsewhere;
}

std::string describe_nodes(const std::vector<std::string>& names) {
  if (names.size() == 1) return "node " + names.front();
  const std::vector<std::string> others(names.begin(), names.end() - 1);
  return fmt::format("nodes {} and {}", fmt::join(others, ", "), names.back());
}

std::string advice_for_copy(const std::string& device) {
  return fmt::format("give it its own cluster identity, then mount it: corral tune -U random {}", device);
}

}  // namespace corral::cluster
