/// Copies the contents of a claim, for a clone.
#pragma once

#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral::csi {

/// Copies the tree `name` of `from` into the empty directory `name` of `to`, which nobody else uses. It preserves
/// owners, modes, times, holes, hard links and the extended attributes of files and directories. It follows no symlink
/// and opens no FIFO or device. It does not sync the copy.
///
/// The copy is no snapshot. A file that vanishes meanwhile is left out, and a file that grows is cut at the size it
/// had. If a directory is moved while it is copied, the copy fails with ABORTED.
Result<> copy_tree(const FileDescriptor& from, const FileDescriptor& to, const std::string& name);

}  // namespace corral::csi
