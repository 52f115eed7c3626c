#include "tools/mount/mounted_paths.h"

#include <algorithm>
#include <filesystem>
#include <map>

#include "base/parse_number.h"
#include "tools/mount/file_users.h"

namespace corral {

namespace {
bool is_of(const MountEntry& entry, KernelMount::DeviceNumber mount) {
  return entry.device_major == mount.major && entry.device_minor == mount.minor;
}
}  // namespace

std::set<std::string> mounted_paths_in(const std::vector<MountEntry>& table, KernelMount::DeviceNumber mount) {
  std::map<std::uint64_t, const MountEntry*> own;
  std::set<std::string> paths;
  for (const MountEntry& entry : table) {
    if (!is_of(entry, mount)) continue;
    own[entry.id] = &entry;
    paths.insert(entry.root);
  }
  for (const MountEntry& entry : table) {
    const auto parent = own.find(entry.parent);
    if (parent == own.end() || entry.directory == parent->second->directory) continue;
    paths.insert(parent->second->root /
                 std::filesystem::path(entry.directory).lexically_relative(parent->second->directory));
  }
  paths.erase("/");
  // An overlay pins the dentries of its layers, and never looks them up again.
  for (const MountEntry& entry : table)
    for (const std::string& layer : entry.overlay_layers())
      for (const auto& [id, below] : own)
        if ((layer + "/").starts_with(below->directory + "/")) paths.insert("/");
  return paths;
}

namespace {
/// A thread sees the mounts of its namespace below its root, and may have both to itself (unshare(2)).
using MountView = std::pair<std::string, std::string>;

void add_paths_of_thread(const std::filesystem::path& thread, KernelMount::DeviceNumber mount,
                         std::map<MountView, bool>& shows_volume, std::set<std::string>& paths) {
  std::error_code exited;
  const MountView view(std::filesystem::read_symlink(thread / "ns/mnt", exited),
                       std::filesystem::read_symlink(thread / "root", exited));
  const bool is_rooted_here = inode_behind(thread / "root", mount) != 0;
  bool shows = false;
  if (const auto known = shows_volume.find(view); known != shows_volume.end()) {
    shows = known->second;
  } else {
    const std::vector<MountEntry> table = read_mount_table(thread / "mountinfo");
    shows = std::ranges::any_of(table, [mount](const MountEntry& entry) { return is_of(entry, mount); });
    if (!table.empty() && !view.first.empty()) shows_volume[view] = shows;
    paths.merge(mounted_paths_in(table, mount));
    // After chroot(2) the table omits the mount that holds the root.
    const bool is_chrooted = !table.empty() && std::ranges::find(table, "/", &MountEntry::directory) == table.end();
    if (is_chrooted && is_rooted_here) paths.insert("/");
  }
  // The working directory may lie outside the root, where the table shows nothing.
  if (!shows && !is_rooted_here && inode_behind(thread / "cwd", mount) != 0) paths.insert("/");
}
}  // namespace

std::vector<std::string> mounted_paths(KernelMount::DeviceNumber mount) {
  std::set<std::string> paths;
  std::map<MountView, bool> shows_volume;
  std::error_code error;
  for (std::filesystem::directory_iterator at("/proc", error), end; !error && at != end; at.increment(error)) {
    if (!parse_number<std::uint32_t>(at->path().filename().string())) continue;
    std::error_code exited;
    for (std::filesystem::directory_iterator thread(at->path() / "task", exited); !exited && thread != end;
         thread.increment(exited))
      add_paths_of_thread(thread->path(), mount, shows_volume, paths);
  }
  return {paths.begin(), paths.end()};
}

}  // namespace corral
