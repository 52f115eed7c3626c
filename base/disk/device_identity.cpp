#include "base/disk/device_identity.h"

#include <algorithm>
#include <filesystem>
#include <optional>

#include <fcntl.h>
#include <fmt/format.h>
#include <linux/loop.h>
#include <linux/major.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/sysmacros.h>

#include "base/disk/iscsi/iscsi_name.h"
#include "base/disk/open_device.h"
#include "base/file_descriptor.h"
#include "base/first_line.h"
#include "base/fnv.h"

namespace corral {

namespace {

namespace files = std::filesystem;

/// Normalises the names that the kernel and multipath-tools give to one disk. "naa.6001" in sysfs (scsi_vpd_lun_id in
/// drivers/scsi/scsi_lib.c) is "mpath-36001" as a device-mapper UUID, because udev's scsi_id prepends the designator
/// type.
std::string plain(std::string text) {
  constexpr std::string_view kMultipath = "mpath-";
  if (text.starts_with(kMultipath)) text.erase(0, kMultipath.size());
  if (text.starts_with("naa.")) text.replace(0, 4, "3");
  if (text.starts_with("eui.")) text.replace(0, 4, "2");
  std::erase_if(text, [](char c) { return c == ' ' || c == '_'; });
  return text;
}

/// Inode numbers are unique only within a filesystem. Its fsid (statfs(2)), if it has one, is the same on every host
/// and across reboots.
std::string file_words(const std::string& path, ino_t inode) {
  struct stat status{};
  struct statfs system{};
  const bool seen = stat(path.c_str(), &status) == 0 && status.st_ino == inode && statfs(path.c_str(), &system) == 0;
  if (!seen) return fmt::format("file {}", inode);
  return fmt::format("file {} on {:x} {:x}", inode, system.f_fsid.__val[0], system.f_fsid.__val[1]);
}

/// The backing file of a loop device, or empty for other devices. Those are not opened, because open(2) blocks during
/// the kernel's error recovery (sd_open() in drivers/scsi/sd.c) and would stall the heartbeat.
std::string loop_words(const std::string& name, dev_t number) {
  if (major(number) != LOOP_MAJOR) return {};
  const FileDescriptor device(open(name.c_str(), O_RDONLY | O_CLOEXEC));
  loop_info64 status{};
  if (!device || ioctl(device.get(), LOOP_GET_STATUS64, &status) != 0) return {};
  // The path is valid only in the mount namespace that set up the device.
  const std::string path =
      first_line(fmt::format("/sys/dev/block/{}:{}/loop/backing_file", major(number), minor(number)));
  const std::string file = file_words(path, status.lo_inode);
  return status.lo_offset == 0 ? file : fmt::format("{} from byte {}", file, status.lo_offset);
}

std::string block_words(const std::string& name, dev_t number) {
  std::string found = loop_words(name, number);
  if (!found.empty()) return found;
  std::error_code error;
  const files::path directory =
      files::canonical(fmt::format("/sys/dev/block/{}:{}", major(number), minor(number)), error);
  if (error) return {};
  if (!files::exists(directory / "partition", error)) return disk_identity(directory);
  const std::string disk = disk_identity(directory.parent_path());
  return disk.empty() ? disk : fmt::format("{} from sector {}", disk, first_line(directory / "start"));
}

/// Returns nothing if the name is not a device or file, and an empty string if the device has no identity.
std::optional<std::string> words_for(const std::string& name) {
  if (!names_path(name)) {
    const Result<IscsiName> parsed = IscsiName::parse(name);
    if (!parsed) return std::nullopt;
    return fmt::format("iscsi {}/{}", parsed->target, parsed->lun);
  }
  struct stat status{};
  if (stat(name.c_str(), &status) != 0) return std::nullopt;
  if (S_ISREG(status.st_mode)) return file_words(name, status.st_ino);
  if (S_ISBLK(status.st_mode)) return block_words(name, status.st_rdev);
  return std::nullopt;
}

}  // namespace

std::string disk_identity(const files::path& directory) {
  // Each of these sysfs files exists for only one kind of device.
  for (const char* file : {"dm/uuid", "wwid", "device/wwid", "serial"}) {
    std::string found = plain(first_line(directory / file));
    if (!found.empty()) return found;
  }
  return {};
}

std::uint64_t device_identity(const std::string& name) {
  const std::optional<std::string> words = words_for(name);
  if (!words) return 0;
  if (words->empty()) return kNoDeviceIdentity;
  return std::max(fnv1a(*words), kNoDeviceIdentity + 1);
}

}  // namespace corral
