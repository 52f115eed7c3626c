/// The phase `starting` of a process that continues a mount: after `corral upgrade`, or after a crash with
/// -o oncrash=restart.
#pragma once

#include <memory>

#include "fs/mount/lifecycle/mount_parts.h"
#include "fs/mount/lifecycle/predecessor.h"

namespace corral {

/// Enters `serving` if the incarnation continues, and else `restarted`. Returns the crashed process, or null after an
/// upgrade. An error ends the mount.
Task<Result<std::unique_ptr<Predecessor>>> take_over(MountParts& mount, std::unique_ptr<Inheritance> inheritance);

}  // namespace corral
