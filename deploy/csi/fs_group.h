/// Applies a pod's fsGroup in place of kubelet, which by default changes every file at every start of a pod.
///
/// The result is kubelet's (changeFilePermission() in pkg/volume/volume_linux.go) under the policy OnRootMismatch.
#pragma once

#include <string>

#include <sys/types.h>

#include "base/result.h"

namespace corral::csi {

/// Gives the tree to the group, unless its top directory shows that this was done. The top directory is changed last,
/// so an interrupted call is completed by the next.
Result<> apply_fs_group(const std::string& directory, gid_t group);

}  // namespace corral::csi
