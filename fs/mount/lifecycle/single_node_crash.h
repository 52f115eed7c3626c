/// The successor of a single-node mount's process. It kills the jobs that the crash has hit, aborts the connection, and
/// mounts the volume in place of the dead mount (single_node_return.h).
///
/// It cannot continue the mount as a cluster node's successor does. The kernel has dentries that never expire, and
/// nothing records which of them the journal's replay makes wrong.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/log.h"
#include "fs/mount/handover/inheritance.h"
#include "fs/mount/handover/supervisor.h"
#include "fs/mount/options/mount_arguments.h"

namespace corral {

/// The name of the ReturnLock's descriptor. A program that inherits it makes a new mount in place of the dead one.
inline constexpr const char* kReturnDescriptor = "return";

/// Requests wait until the jobs are killed, so that no script continues after an error. This ends with an exec(2) of
/// the command line, after a call of `flush_log`. It returns only if the mount does not, and has logged why.
void replace_crashed_mount(const MountArguments& arguments, const std::vector<std::string>& command_line,
                           std::unique_ptr<Inheritance> inheritance, const SupervisorLink& supervisor,
                           const Logger& log, const std::function<void()>& flush_log);

}  // namespace corral
