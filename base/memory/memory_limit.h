/// Reads the memory limit of this process's cgroup.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace corral {

/// Returns the lowest limit of the process's memory cgroup and its visible ancestors, in bytes: memory.max and
/// memory.high in cgroup v2, or memory.limit_in_bytes in v1. Returns nullopt if there is no limit. `process` is the
/// process's directory in /proc.
std::optional<std::uint64_t> cgroup_memory_limit(const std::string& process = "/proc/self");

}  // namespace corral
