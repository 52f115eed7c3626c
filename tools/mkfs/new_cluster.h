/// The identity of a new cluster, from the system's source of randomness.
#pragma once

#include <cstdint>
#include <string>

#include "dlm/cluster/area/area_format.h"

namespace corral::mkfs {

/// I/O on a dead path hangs until the kernel fails the path, heartbeats included. With the defaults of open-iscsi and
/// multipathd that takes 15 s: noop_out_interval, noop_out_timeout and fast_io_fail_tmo.
constexpr std::uint32_t kMultipathFailureTimeoutMs = 30'000;

cluster::Secret new_secret();

/// A random UUID (version 4) and secret, and the default settings for this device.
cluster::Header new_cluster(const std::string& device);

}  // namespace corral::mkfs
