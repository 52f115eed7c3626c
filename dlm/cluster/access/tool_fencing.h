/// Lets a tool bring a fencer to the access check, which cannot use the library fence itself. See fence/tool_fencer.h.
#pragma once

#include <memory>
#include <vector>

#include "dlm/cluster/access/volume_gate.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/fencer.h"

namespace corral::cluster {

/// Returns a fencer for the area's device, which is a whole disk with reservations. Fails if this host cannot fence the
/// silent nodes.
using MakeToolFencer = Task<Result<std::unique_ptr<Fencer>>> (*)(Executor& executor, ClusterArea area,
                                                                 std::vector<Slot> silent);

/// Like open_volume() with Purpose::repair. But on a whole disk with reservations, it fences the nodes that have been
/// silent for the failure timeout and do not reply, and it writes under a key of its own if the disk is reserved.
Task<Result<OpenedVolume>> open_for_repair(EventLoop& loop, std::string name, MakeToolFencer make_fencer);

}  // namespace corral::cluster
