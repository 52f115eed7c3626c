/// Looks up the calling process's groups and IDs when the FUSE request omits them.
#pragma once

#include <cstdint>
#include <string_view>

#include "fs/core/operations.h"

namespace corral {

/// Looks at /proc/PID/status of the caller, which waits for its answer meanwhile. False also if it cannot be seen
/// (another namespace of processes, a signal that ended it).
bool in_additional_groups(const Caller& caller, std::uint32_t gid);

/// Reads the process's fsuid and fsgid from the same file. An ID that cannot be read is left unchanged.
void find_ids(Caller& caller);
void find_ids(std::string_view status, Caller& caller);

/// Whether the line "Groups:" of such a status has the group.
bool status_has_group(std::string_view status, std::uint32_t gid);

}  // namespace corral
