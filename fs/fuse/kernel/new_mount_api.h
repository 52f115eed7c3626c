/// fsopen(2) and the other new mount calls. glibc has no functions for them before 2.36, and their constants are in
/// linux/mount.h, which conflicts with sys/mount.h before that version.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include <sys/syscall.h>
#include <unistd.h>

#include "base/file_descriptor.h"

namespace corral {

constexpr unsigned kConfigReconfigure = 7;
constexpr unsigned kPickCloseOnExec = 1;
constexpr unsigned kPickEmptyPath = 8;
constexpr unsigned kOpenTreeClone = 1;
constexpr unsigned kMoveMountFromDescriptor = 4;

/// Names and values. An empty value makes a flag.
using MountParameters = std::vector<std::pair<std::string, std::string>>;

/// The mount is attached nowhere, and ends with its descriptor. After a failure the result is empty, and errno is set.
inline FileDescriptor mount_detached(const char* type, const MountParameters& parameters = {}) {
  constexpr unsigned kCloseOnExec = 1;
  constexpr unsigned kSetFlag = 0;
  constexpr unsigned kSetString = 1;
  constexpr unsigned kCreate = 6;
  const FileDescriptor context(static_cast<int>(syscall(SYS_fsopen, type, kCloseOnExec)));
  if (!context) return FileDescriptor();
  for (const auto& [name, value] : parameters)
    if (syscall(SYS_fsconfig, context.get(), value.empty() ? kSetFlag : kSetString, name.c_str(),
                value.empty() ? nullptr : value.c_str(), 0) != 0)
      return FileDescriptor();
  if (syscall(SYS_fsconfig, context.get(), kCreate, nullptr, nullptr, 0) != 0) return FileDescriptor();
  return FileDescriptor(static_cast<int>(syscall(SYS_fsmount, context.get(), kCloseOnExec, 0)));
}

}  // namespace corral
