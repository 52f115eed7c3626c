/// The guard of a service: a process of its own, apart from the mount's, that runs the service and ends it in time,
/// whatever becomes of the mount's process.
///
/// The mount's process starts one for each service that its node runs (service_guard.h) and says again and again until
/// when the service may run: to the end of the node's lease. The guard kills all that it has started when that time has
/// come, when it is told to, and when the mount's process has ended. All processes of the service descend from it, and
/// it ends only when none of them is left.
///
/// It also keeps the socket open on which the node listens for others. Other nodes take a node's process for ended when
/// its host refuses connections (KnownLives::process_ended()), and give its locks on at once. With the socket open
/// the host refuses none, and they wait until the node's lease has run out. So the service's lock is free for others
/// when the service has ended, or its time is over.
///
/// Messages are JSON objects, one a packet, on its standard input.
///   to the guard    {"name", "definition", "parent", "until_ns"}, with the socket: the first;
///                   {"until_ns"}; {"stop"}: in order; {"kill"}: at once, in the first one: what another guard has
///                   left of a systemd unit
///   from the guard  {"state": "starting", "running" or "stopping", "group": folder of its control group};
///                   {"ended": why, "failed": whether that was not wanted}: the last
/// Times are those of CLOCK_MONOTONIC.
#pragma once

namespace corral {

/// The only argument of a program that is to be a guard.
inline constexpr const char* kServiceGuard = "--service-guard";

/// What such a program does. Its exit status.
int run_service_guard();

}  // namespace corral
