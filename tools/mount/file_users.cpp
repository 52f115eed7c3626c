#include "tools/mount/file_users.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <set>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/first_line.h"
#include "base/mount_table.h"
#include "base/parse_number.h"

namespace corral {

namespace {
namespace files = std::filesystem;

/// The mount IDs ("mnt_id" in /proc/PID/fdinfo) of other filesystems in the process's namespace. Their files are
/// skipped, because a stat could hang. This mount's own ID is not listed after umount -l.
std::set<std::uint64_t> places_beside(KernelMount::DeviceNumber mount, const files::path& process) {
  std::set<std::uint64_t> places;
  for (const MountEntry& entry : read_mount_table(process / "mountinfo"))
    if (entry.device_major != mount.major || entry.device_minor != mount.minor) places.insert(entry.id);
  return places;
}

std::uint64_t place_of_descriptor(const files::path& process, const std::string& descriptor) {
  std::ifstream lines(process / "fdinfo" / descriptor);
  for (std::string name, value; lines >> name >> value;)
    if (name == "mnt_id:") return parse_number<std::uint64_t>(value).value_or(0);
  return 0;
}

bool has_open(const files::path& process, KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes) {
  const std::set<std::uint64_t> others = places_beside(mount, process);
  std::error_code error;
  for (files::directory_iterator at(process / "fd", error), end; !error && at != end; at.increment(error)) {
    if (others.contains(place_of_descriptor(process, at->path().filename()))) continue;
    if (std::ranges::find(inodes, inode_behind(at->path(), mount)) != inodes.end()) return true;
  }
  return false;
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

/// Uses the kernel's cached attributes: AT_STATX_DONT_SYNC sends no FUSE request (fuse_update_get_attr() in
/// fs/fuse/dir.c).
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
