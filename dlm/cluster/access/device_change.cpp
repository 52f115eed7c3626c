#include "dlm/cluster/access/device_change.h"

#include <fmt/chrono.h>
#include <fmt/format.h>

#include "base/disk/device_identity.h"

namespace corral::cluster {

bool has_changed_device(std::span<const FoundSlot> before, const View& view, const std::string& node,
                        std::uint64_t device) {
  const Slot* newest = nullptr;
  const Slot* own = nullptr;
  for (const FoundSlot& found : before) {
    // A node that never became a member, or a tool, proves nothing about the volume's home.
    if (!found.slot || found.slot->state == SlotState::joining || found.slot->alone) continue;
    const Slot& slot = *found.slot;
    if (view.contains(slot.member())) return false;
    if (slot.device == 0) continue;
    if (newest == nullptr || slot.incarnation > newest->incarnation) newest = &slot;
    if (slot.name == node && (own == nullptr || slot.incarnation > own->incarnation)) own = &slot;
  }
  if (newest == nullptr || newest->device == device || (own != nullptr && own->device == device)) return false;
  return newest->device > kNoDeviceIdentity && device > kNoDeviceIdentity;
}

std::string describe_device_change(std::int64_t device_changed_ms, const std::string& device) {
  return fmt::format(
      "the volume has been on another device than before since {:%Y-%m-%d %H:%M:%S} UTC, so this may be a copy; if it "
      "is the right device, make sure that no host can mount the former one, then run: corral tune --accept-device {}",
      fmt::gmtime(static_cast<std::time_t>(device_changed_ms / 1000)), device);
}

}  // namespace corral::cluster
