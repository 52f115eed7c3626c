/// The judge that we did not write: fsck.gfs2 of gfs2-utils.
#pragma once

#include <cstdio>
#include <string>

#include <fmt/format.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "test/support/disk_image.h"
#include "test/support/sweep.h"

namespace corral::test {

/// What it says of the volume; empty if it finds nothing, or is not installed. The sanitizers cannot see into another
/// program, so their short form leaves this check to the optimized build.
inline std::string fsck_gfs2(const DiskImage& image) {
  if (is_sanitized_sample()) return {};
  constexpr const char* kProgram = "/usr/sbin/fsck.gfs2";
  if (::access(kProgram, X_OK) != 0) {
    std::puts("SKIPPED: the check by fsck.gfs2, which is not installed");
    return {};
  }
  // The image stays in memory, because a sweep saves hundreds. fsck.gfs2 inherits the descriptor.
  const FileDescriptor file(::memfd_create("volume", 0));
  const std::string path = fmt::format("/proc/self/fd/{}", file.get());
  if (auto saved = image.save(path); !saved) return saved.error().describe();
  FILE* pipe = ::popen(fmt::format("{} -n {} 2>&1", kProgram, path).c_str(), "r");
  std::string output;
  char buffer[4096];
  while (std::size_t got = std::fread(buffer, 1, sizeof(buffer), pipe))
    output.append(buffer, got);
  const int status = ::pclose(pipe);
  return status == 0 ? std::string{} : output;
}

}  // namespace corral::test
