/// Finds a process's open files on one filesystem, without a call on any other, which may be hung.
///
/// AT_STATX_DONT_SYNC is not enough for that. With an audit rule loaded, following /proc/PID/fd/N sends a GETXATTR to a
/// FUSE server (audit_copy_inode() in kernel/auditsc.c). /proc/PID/fdinfo sends nothing.
#pragma once

#include <filesystem>
#include <vector>

#include <sys/types.h>

namespace corral {

/// The links in `process`/fd that may lead onto the filesystem with this st_dev. It leaves out those on the other
/// mounts of the process's namespace. A mount is not listed there after umount -l, so the caller must check the rest.
std::vector<std::filesystem::path> descriptors_that_may_be_on(const std::filesystem::path& process, dev_t device);

}  // namespace corral
