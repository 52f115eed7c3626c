#include "tools/mount/file_users.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <fstream>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/first_line.h"
#include "base/parse_number.h"
#include "base/process_files.h"

namespace corral {

namespace {
namespace files = std::filesystem;

bool has_open(const files::path& process, KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes) {
  return std::ranges::any_of(
      descriptors_that_may_be_on(process, makedev(mount.major, mount.minor)),
      [&](const files::path& link) { return std::ranges::count(inodes, inode_behind(link, mount)) != 0; });
}

/// A mapping keeps its file open, with its locks, after the descriptor is closed.
bool has_mapped(const files::path& process, KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes) {
  std::ifstream lines(process / "maps");
  for (std::string line; std::getline(lines, line);) {
    unsigned major = 0, minor = 0;
    unsigned long long inode = 0;
    // Address range, permissions, offset, device and inode; see proc(5).
    if (std::sscanf(line.c_str(), "%*s %*s %*s %x:%x %llu", &major, &minor, &inode) != 3) continue;
    if (major == mount.major && minor == mount.minor && std::ranges::find(inodes, inode) != inodes.end()) return true;
  }
  return false;
}

/// After pthread_exit() in the main thread, only the other threads show the process's files.
files::path live_thread_of(const files::path& process) {
  std::error_code error;
  for (files::directory_iterator at(process / "task", error), end; !error && at != end; at.increment(error))
    if (std::error_code exited; !files::read_symlink(at->path() / "root", exited).empty()) return at->path();
  return process;
}
}  // namespace

/// AT_STATX_DONT_SYNC sends no GETATTR (fuse_update_get_attr() in fs/fuse/dir.c). The server replies at once to the
/// request that audit adds (Dispatcher::is_audit_that_would_wait()).
std::uint64_t inode_behind(const files::path& link, KernelMount::DeviceNumber mount) {
  struct statx status{};
  const int failed = statx(AT_FDCWD, link.c_str(), AT_STATX_DONT_SYNC, STATX_INO, &status);
  return failed == 0 && status.stx_dev_major == mount.major && status.stx_dev_minor == mount.minor ? status.stx_ino : 0;
}

std::vector<FileUser> users_of_files(KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes) {
  std::vector<FileUser> users;
  std::error_code error;
  for (files::directory_iterator at("/proc", error), end; !error && at != end; at.increment(error)) {
    const auto process = parse_number<std::uint32_t>(at->path().filename().string());
    if (!process) continue;
    const files::path thread = live_thread_of(at->path());
    if (has_open(thread, mount, inodes) || has_mapped(thread, mount, inodes))
      users.push_back({static_cast<pid_t>(*process), first_line(at->path() / "comm")});
  }
  return users;
}

}  // namespace corral
