/// A service's guard: a separate process that runs the service and stops it in time, whatever happens to the mount
/// process.
///
/// The mount process starts one guard per local service (service_guard.h), and keeps extending its deadline to the end
/// of the node's lease. The guard kills the service at the deadline, on request, or when the mount process exits. All
/// service processes descend from the guard, which exits only when none is left.
///
/// The guard also keeps the node's listening socket open. Other nodes assume that a process has exited when its host
/// refuses connections (KnownIncarnations::process_ended()), and release its locks at once. While the socket is open,
/// they wait for the lease to expire instead. The service's lock therefore moves only after the service has stopped or
/// its deadline has passed.
///
/// Messages are JSON objects, one per packet, on the guard's standard input. Times are CLOCK_MONOTONIC.
///
///   to the guard    {"name", "definition", "log", "parent", "until_ns"} with the socket, as the first message
///                   {"until_ns"} extends the deadline; {"stop"} stops cleanly; {"kill": the reason} kills at once
///                   {"frozen": whether a freeze blocks writes} suspends or resumes the checks' verdicts and limits
///                   "kill" in the first message stops a systemd unit that another guard has left behind
///   from the guard  {"state": "starting", "running" or "stopping", "group": the cgroup directory}
///                   {"renewed"} for each deadline that it has accepted
///                   {"ended": the reason, "failed": whether it was unexpected}, as the last message
#pragma once

namespace corral {

/// The only argument of a process that is to run as a guard.
inline constexpr const char* kServiceGuard = "--service-guard";

/// The guard's main function. Returns the exit status.
int run_service_guard();

}  // namespace corral
