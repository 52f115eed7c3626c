/// Says which program is running, and where its successor will be installed.
#pragma once

#include <string>

namespace corral {

/// As the first argument of mount.corral, before those of a mount: it parses them, prints describe_this_program(), and
/// exits. A release without upgrades refuses the option.
inline constexpr const char* kCheckHandover = "--check-handover";
/// docs/internals/SPEC.md, "Handover", has the format.
std::string describe_this_program();

/// The abbreviated commit, with "-dirty" after uncommitted changes, or "unknown" (tools/cmake/commit.cmake).
const char* source_commit();
/// The file that a process runs, without symlinks, or nothing. This does not access the file's filesystem.
std::string running_program(const std::string& process = "self");
/// The absolute path by which this program was started. It keeps its symlinks, because an installation may switch them.
/// Call this before the working directory changes.
std::string started_program();

}  // namespace corral
