/// How much memory the cgroup of this process may use.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace corral {

/// The lowest limit of the process's memory cgroup and of its visible ancestors, in bytes: memory.max and memory.high
/// of cgroup v2, or memory.limit_in_bytes of v1. None if there is no limit. `process` is a directory of /proc.
std::optional<std::uint64_t> cgroup_memory_limit(const std::string& process = "/proc/self");

}  // namespace corral
