/// What a command-line tool does when its output cannot be written.
#pragma once

#include <functional>

namespace corral {

/// Runs the body of main(), and returns its exit status.
///
/// If the reader of standard output or standard error has exited, the tool dies of SIGPIPE like any filter. Other
/// broken pipes and sockets only give EPIPE. If standard output fails otherwise, as on a full disk, the tool says so,
/// and exits with `failure_status` in place of 0.
int run_tool(const char* name, int failure_status, const std::function<int()>& body);

}  // namespace corral
