/// Copies the contents of a claim, for a clone or a snapshot.
#pragma once

#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral::csi {

/// Copies the tree `name` of `from` into the empty directory `name` of `to`, which nobody else uses. It preserves
/// owners, modes, times, holes, hard links and the extended attributes of files and directories. It follows no symlink
/// and opens no FIFO or device. It does not sync the copy.
///
/// The source must not change: it is in a view, or is a snapshot.
Result<> copy_tree(const FileDescriptor& from, const FileDescriptor& to, const std::string& name);

}  // namespace corral::csi
