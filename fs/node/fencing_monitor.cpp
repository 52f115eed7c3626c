#include "fs/node/fencing_monitor.h"

#include <string>

#include "fence/storage_check.h"

namespace corral {

/// Nodes with different fencing methods could not fence each other.
std::optional<Error> FencingMonitor::stranger_in_view() const {
  const auto& core = incarnation_.membership->core();
  for (const Member& member : core.view().members) {
    const cluster::Slot* slot = core.monitor().slot(member.node);
    if (slot == nullptr || slot->member() != member) continue;
    // Nodes that mount concurrently miss each other's slots in the check at mount time (fs/node/mapping_check.h).
    const cluster::SlotMapping& own = core.node().options.mapping;
    if (slot->mapping.bytes == own.bytes && slot->mapping.digest != own.digest)
      return Error(ESTALE,
                   fmt::format("node {} maps the volume to other extents than this host: unmount it everywhere, "
                               "and run lvchange --refresh on every host",
                               slot->name));
    if (fencer_.reaches(member, slot->key)) continue;
    return Error(EINVAL, fmt::format("node {} accesses the disk in a way that cannot be fenced from here: use the same "
                                     "device, or the same iSCSI target, on every node",
                                     slot->name));
  }
  return std::nullopt;
}

std::vector<std::uint64_t> FencingMonitor::keys_of_slots(bool members) const {
  std::vector<std::uint64_t> keys;
  const auto& core = incarnation_.membership->core();
  for (const cluster::Slot* slot : core.monitor().occupied()) {
    const bool member = core.view().contains(slot->member()) && core.monitor().life(slot->id) != cluster::Life::dead;
    // The reservation does not wait for such a member any longer.
    const auto keyless = keyless_.find(slot->member());
    const bool overdue = keyless != keyless_.end() && keyless->second.is_overdue;
    if ((member && !overdue) == members) keys.push_back(slot->key);
  }
  return keys;
}

/// The slots of the other members that may be alive, and that this node's way of fencing applies to.
std::vector<const cluster::Slot*> FencingMonitor::other_members() const {
  const auto& core = incarnation_.membership->core();
  std::vector<const cluster::Slot*> slots = core.monitor().occupied();
  std::erase_if(slots, [&](const cluster::Slot* slot) {
    return slot->member() == core.self() || !core.view().contains(slot->member()) ||
           core.monitor().life(slot->id) == cluster::Life::dead || !fencer_.reaches(slot->member(), slot->key);
  });
  return slots;
}

/// A host that sees less of the volume than this one may not know all of its disks.
cluster::Fencer::Sighting FencingMonitor::sighting(const cluster::Slot& slot) const {
  const cluster::Slot* own = incarnation_.membership->core().monitor().slot(incarnation_.self.node);
  return fencer_.sighting(slot.key, own != nullptr && own->disk_bytes != 0 && slot.disk_bytes >= own->disk_bytes);
}

/// `before` has the heartbeats that were known before the keys were read. A later one may have followed a registration.
Result<> FencingMonitor::note_keys(const cluster::SlotMonitor& before) {
  using Sighting = cluster::Fencer::Sighting;
  const cluster::Timing& timing = incarnation_.membership->core().timing();
  const Time now = incarnation_.executor.now();
  std::map<Member, Keyless> still;
  for (const cluster::Slot* slot : other_members()) {
    const Sighting seen = sighting(*slot);
    if (seen == Sighting::registered) continue;
    Keyless one = keyless_.try_emplace(slot->member(), Keyless{.since = now}).first->second;
    one.barred_since = seen == Sighting::barred ? std::optional(one.barred_since.value_or(now)) : std::nullopt;
    one.is_suspect = before.has_beaten_since(slot->id, one.since + timing.late_after);
    one.is_overdue = before.has_beaten_since(slot->id, one.since + timing.failure_timeout);
    if (one.barred_since && before.has_beaten_since(slot->id, *one.barred_since + timing.failure_timeout))
      return std::unexpected(writes_without_key(slot->name));
    still.emplace(slot->member(), one);
  }
  keyless_ = std::move(still);
  return {};
}

Task<std::optional<Error>> FencingMonitor::wait_for_keys() {
  while (!incarnation_.ended) {
    bool all_seen = true;
    for (const cluster::Slot* slot : other_members()) {
      const auto keyless = keyless_.find(slot->member());
      if (keyless != keyless_.end() && keyless->second.is_suspect) co_return writes_without_key(slot->name);
      all_seen &= sighting(*slot) == cluster::Fencer::Sighting::registered;
    }
    if (all_seen) break;
    co_await incarnation_.changed.wait();
  }
  co_return std::nullopt;
}

Task<Result<>> FencingMonitor::maintain() {
  // A disk that has lost its reservation fences nobody, so this must be repaired quickly.
  const Duration interval = incarnation_.membership->core().timing().scan_interval;
  std::string said;
  while (incarnation_.membership && !incarnation_.ended) {
    const cluster::MembershipCore& core = incarnation_.membership->core();
    const cluster::SlotMonitor before = keyless_.empty() ? cluster::SlotMonitor(core.timing()) : core.monitor();
    maintaining_ = true;
    const Result<> done =
        co_await fencer_.maintain({.members = keys_of_slots(true),
                                   .others = keys_of_slots(false),
                                   .certain = [this] { return lease_.certain(); },
                                   .failure_timeout = incarnation_.membership->core().timing().failure_timeout});
    maintaining_ = false;
    const int code = done ? 0 : done.error().code();
    // If the disk is gone for good, only a new incarnation can reopen it.
    if (code == EBADE || code == ENODEV) co_return done;
    if (!incarnation_.membership || incarnation_.ended) break;
    if (!done) keyless_.clear();
    if (done) CO_TRY_VOID(note_keys(before));
    if (!incarnation_.joined) incarnation_.changed.notify_all();
    const std::string trouble = done ? "" : done.error().describe();
    if (trouble != said && !done) incarnation_.log.warning("fencing: {}", trouble);
    said = trouble;
    co_await incarnation_.executor.sleep_for(interval);
  }
  co_return Result<>{};
}

}  // namespace corral
