/// Rebuilds a damaged slot from the view. The view lists the member's incarnation, and its key follows from that, so
/// the member can still be fenced. Its name and addresses are lost, and it is called "unknown-SLOT".
#pragma once

#include "dlm/cluster/area/area.h"

namespace corral::cluster {

/// True on a partition or logical volume with reservations. A member writes under its host's key there, which only its
/// slot records. A stand-in then needs an operator's acknowledgement, and must not be written to the disk.
bool uses_host_keys(Device& device, const Header& header);

/// Returns a free slot if the view has no member in slot `id`.
Slot stand_in_slot(Device& device, const Header& header, const View& view, NodeId id);

}  // namespace corral::cluster
