#include "mount/mounted_paths.h"

#include <algorithm>
#include <filesystem>
#include <map>

#include "base/parse_number.h"
#include "mount/file_users.h"

namespace corral {

std::set<std::string> mounted_paths_in(const std::vector<MountEntry>& table, KernelMount::DeviceNumber mount) {
  std::map<std::uint64_t, const MountEntry*> own;
  std::set<std::string> paths;
  for (const MountEntry& entry : table) {
    if (entry.device_major != mount.major || entry.device_minor != mount.minor) continue;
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

std::vector<std::string> mounted_paths(KernelMount::DeviceNumber mount) {
  std::set<std::string> paths;
  // A process sees the mounts of its namespace below its root.
  std::set<std::pair<std::string, std::string>> views;
  std::error_code error;
  for (std::filesystem::directory_iterator at("/proc", error), end; !error && at != end; at.increment(error)) {
    if (!parse_number<std::uint32_t>(at->path().filename().string())) continue;
    std::error_code exited;
    const std::pair<std::string, std::string> view(std::filesystem::read_symlink(at->path() / "ns/mnt", exited),
                                                   std::filesystem::read_symlink(at->path() / "root", exited));
    if (views.contains(view)) continue;
    const std::vector<MountEntry> table = read_mount_table(at->path() / "mountinfo");
    if (!table.empty() && !view.first.empty()) views.insert(view);
    paths.merge(mounted_paths_in(table, mount));
    // After chroot(2) the table omits the mount that holds the root.
    const bool is_chrooted = !table.empty() && std::ranges::find(table, "/", &MountEntry::directory) == table.end();
    if (is_chrooted && inode_behind(at->path() / "root", mount) != 0) paths.insert("/");
  }
  return {paths.begin(), paths.end()};
}

}  // namespace corral
