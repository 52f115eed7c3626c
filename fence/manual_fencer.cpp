#include "fence/manual_fencer.h"

#include "base/disk/device_identity.h"
#include "fence/acknowledgement.h"

namespace corral {

Task<Result<>> ManualFencer::fence(Member victim, std::optional<Duration>) {
  CO_TRY(const SeenLife seen, co_await look_at_life(parts_, victim));
  if (seen.ended) co_return Result<>{};
  const std::string& device = parts_.area.device().name();
  if (seen.name.empty())
    co_return fail(EINPROGRESS,
                   "waiting for an operator, but its slot no longer holds its name: power off its host, unmount "
                   "everywhere, and run fsck.corral -y {}",
                   device);
  const bool is_known = seen.slot.device == 0 || seen.slot.device == device_identity(device);
  co_return fail(
      EINPROGRESS,
      "waiting for an operator: make sure that node {0} is off, or cut off from the disk, and then confirm that: "
      "corral fence ack {1} {0}{2}",
      seen.name, device,
      is_known ? "" : "; or, if this is a copy of its disk, unmount it and " + cluster::advice_for_copy(device));
}

}  // namespace corral
