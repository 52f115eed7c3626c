/// The phase `starting` of a new mount.
#pragma once

#include "fs/mount/lifecycle/mount_parts.h"

namespace corral {

/// Begins the first incarnation. After an error there is none.
Task<Result<>> mount_volume(MountParts& mount, Result<bool> clustered);
/// Calls mount(2), and enters `serving`. After an error the caller must end the incarnation.
Task<Result<>> mount_in_kernel(MountParts& mount);

}  // namespace corral
