#include "node/fencing_monitor.h"

#include <string>

namespace corral {

/// Nodes with different fencing methods could not fence each other.
std::optional<Error> FencingMonitor::stranger_in_view() const {
  const auto& core = incarnation_.membership->core();
  for (const Member& member : core.view().members) {
    const cluster::Slot* slot = core.monitor().slot(member.node);
    if (slot == nullptr || slot->member() != member) continue;
    // Nodes that mount concurrently miss each other's slots in the check at mount time (node/mapping_check.h).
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
    if (member == members) keys.push_back(slot->key);
  }
  return keys;
}

Task<Result<>> FencingMonitor::maintain() {
  // A disk that has lost its reservation fences nobody, so this must be repaired quickly.
  const Duration interval = incarnation_.membership->core().timing().scan_interval;
  std::string said;
  while (incarnation_.membership && !incarnation_.ended) {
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
    const std::string trouble = done ? "" : done.error().describe();
    if (trouble != said && !done) incarnation_.log.warning("fencing: {}", trouble);
    said = trouble;
    co_await incarnation_.executor.sleep_for(interval);
  }
  co_return Result<>{};
}

}  // namespace corral
