#include "base/process_files.h"

#include <fstream>
#include <set>

#include <sys/sysmacros.h>

#include "base/mount_table.h"
#include "base/parse_number.h"

namespace corral {

namespace {
std::uint64_t mount_id_in_fdinfo(const std::filesystem::path& fdinfo) {
  std::ifstream lines(fdinfo);
  for (std::string name, value; lines >> name >> value;)
    if (name == "mnt_id:") return parse_number<std::uint64_t>(value).value_or(0);
  return 0;
}
}  // namespace

std::vector<std::filesystem::path> descriptors_that_may_be_on(const std::filesystem::path& process, dev_t device) {
  std::set<std::uint64_t> other_mounts;
  for (const MountEntry& mount : read_mount_table(process / "mountinfo"))
    if (makedev(mount.device_major, mount.device_minor) != device) other_mounts.insert(mount.id);
  std::vector<std::filesystem::path> links;
  std::error_code error;
  for (std::filesystem::directory_iterator at(process / "fd", error), end; !error && at != end; at.increment(error))
    if (!other_mounts.contains(mount_id_in_fdinfo(process / "fdinfo" / at->path().filename())))
      links.push_back(at->path());
  return links;
}

}  // namespace corral
