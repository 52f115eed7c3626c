/// The successor of a single-node mount's process. It kills the jobs that the crash has hit, and then ends the mount.
///
/// It cannot continue the mount as a cluster node's successor does. The kernel has dentries that never expire, and
/// nothing records which of them the journal's replay makes wrong.
#pragma once

#include <memory>

#include "base/log.h"
#include "tools/mount/handover/inheritance.h"
#include "tools/mount/handover/supervisor.h"
#include "tools/mount/mount_arguments.h"

namespace corral {

/// Requests wait until the jobs are killed, so that no script continues after an error. Returns when the event hooks
/// have run.
void end_crashed_mount(const MountArguments& arguments, std::unique_ptr<Inheritance> inheritance,
                       const SupervisorLink& supervisor, const Logger& log);

}  // namespace corral
