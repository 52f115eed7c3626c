#include "dlm/cluster/area/stand_in.h"

#include "base/disk/reservation.h"
#include "dlm/cluster/fencing_key.h"

namespace corral::cluster {

namespace {
/// This follows choose_fencer().
FencingWay way_of_stand_in(Device& device, const Header& header) {
  if (device.life_locks() != nullptr) return FencingWay::life_locks;
  if (header.settings.fence == FencePolicy::manual || uses_host_keys(device, header)) return FencingWay::manual;
  return header.settings.fence == FencePolicy::scsi_pr ? FencingWay::reservations : FencingWay::host;
}
}  // namespace

bool uses_host_keys(Device& device, const Header& header) {
  return header.settings.fence == FencePolicy::scsi_pr && device.reservations() != nullptr &&
         device.reservations()->shared_disks() != nullptr;
}

Slot stand_in_slot(Device& device, const Header& header, const View& view, NodeId id) {
  const std::optional<Member> member = view.find(id);
  if (!member) return {.id = id, .cluster = header.cluster};
  return {.id = id,
          .cluster = header.cluster,
          .state = SlotState::member,
          .incarnation = member->incarnation,
          .key = fencing_key(header.cluster, *member, way_of_stand_in(device, header)),
          .view = view.number,
          .protocol_version = kProtocolVersion,
          .older_protocols = kOlderProtocols,
          .outlasted = true,
          .name = fmt::format("unknown-{}", id.value)};
}

}  // namespace corral::cluster
