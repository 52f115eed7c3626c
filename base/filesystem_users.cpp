#include "base/filesystem_users.h"

#include <algorithm>
#include <filesystem>
#include <fstream>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/mount_table.h"
#include "base/parse_number.h"
#include "base/process_files.h"

namespace corral {

namespace {
/// With AT_STATX_DONT_SYNC, FUSE and NFS return the cached attributes, so statx(2) works even if their server is dead.
bool leads_onto(const std::filesystem::path& link, dev_t device) {
  struct statx status{};
  return statx(AT_FDCWD, link.c_str(), AT_STATX_DONT_SYNC, 0, &status) == 0 &&
         makedev(status.stx_dev_major, status.stx_dev_minor) == device;
}

/// The links come last, because with an audit rule a hung FUSE server blocks a lookup of its files.
bool keeps_alive(const std::filesystem::path& process, dev_t device) {
  for (const MountEntry& mount : read_mount_table(process / "mountinfo"))
    if (makedev(mount.device_major, mount.device_minor) == device) return true;
  const std::string number = fmt::format(" {:02x}:{:02x} ", major(device), minor(device));
  std::ifstream maps(process / "maps");
  for (std::string line; std::getline(maps, line);)
    if (line.substr(0, line.find('/')).contains(number)) return true;
  std::vector<std::filesystem::path> links = descriptors_that_may_be_on(process, device);
  for (const char* link : {"cwd", "root", "exe"})
    links.push_back(process / link);
  return std::ranges::any_of(links, [device](const auto& link) { return leads_onto(link, device); });
}
}  // namespace

std::vector<std::string> processes_on_filesystem(dev_t device) {
  std::vector<std::string> processes;
  std::error_code error;
  for (std::filesystem::directory_iterator at("/proc", error), end; !error && at != end; at.increment(error)) {
    const std::string name = at->path().filename();
    if (parse_number(name) && keeps_alive(at->path(), device)) processes.push_back(name);
  }
  return processes;
}

}  // namespace corral
