/// Finds the process behind a control socket in /proc, without its help.
///
/// SO_PEERCRED would not do. It needs a connection, and monitoring soon fills the backlog of a hung process. It also
/// names the caller of listen(2) (unix_listen() in net/unix/af_unix.c), which may be a crashed predecessor.
#pragma once

#include <optional>
#include <string>

#include <sys/types.h>

namespace corral {

/// The PID in the caller's PID namespace. There is none unless exactly one visible process fits, because an
/// administrator may kill the result. `likely` is tried first.
std::optional<pid_t> find_mount_process(const std::string& socket_path, pid_t likely = 0);

}  // namespace corral
