/// A Unix socket with a thread for each connection.
#pragma once

#include <functional>
#include <string>

#include "base/file_descriptor.h"
#include "base/log.h"
#include "base/result.h"

namespace corral::csi {

/// Replaces the socket at `path`, and serves it until the process exits. Only root may connect.
Result<> serve_connections(const std::string& path, const Logger& log,
                           std::function<void(const FileDescriptor&)> serve);

}  // namespace corral::csi
