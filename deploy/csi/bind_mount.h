/// Bind mounts that appear with all their flags in one step.
///
/// mount(2) needs a second call to set the flags of a bind mount, and that call does not propagate to other mount
/// namespaces. Linux 5.10 has no mount_setattr(2). So the mount gets its flags in a staging directory, and is bound
/// from there, which copies them. A read-only target is then never writable, even if the driver is killed.
#pragma once

#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "deploy/csi/host.h"

namespace corral::csi {

/// Mounts the directory `source` on `target`, which is created if it is missing. `flags` are MS_RDONLY and the like.
Result<> bind_directory(const Host& host, const FileDescriptor& source, const std::string& target, unsigned long flags);

/// The flags of the mount at `target`, as bind_directory() takes them. Fails with ENOTCONN if the mount is dead.
Result<unsigned long> mount_flags_at(const std::string& target);

/// Removes the staging mounts of a driver that was killed. Call it before any bind_directory().
void clear_staging(const Host& host);

}  // namespace corral::csi
