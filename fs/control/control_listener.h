/// The listening end of a control socket (control_socket.h). Clients that connect wait until a ControlSocket serves it.
#pragma once

#include <string>
#include <string_view>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral {

inline constexpr std::string_view kControlSocketSuffix = ".sock";

/// Makes the path's directory if necessary, and removes the sockets of dead processes from it. Fails with EADDRINUSE if
/// another process listens at the path.
Result<FileDescriptor> open_control_listener(const std::string& path);

}  // namespace corral
