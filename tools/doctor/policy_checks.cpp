#include "tools/doctor/policy_checks.h"

#include <array>
#include <filesystem>
#include <memory>
#include <vector>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <mntent.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/first_line.h"

namespace corral::doctor {

namespace {
/// Resolves the source field of an fstab line to a device, through udev's symlinks.
std::string device_of_fstab_source(std::string source) {
  if (source.starts_with("UUID=")) source = "/dev/disk/by-uuid/" + source.substr(5);
  if (source.starts_with("LABEL=")) source = "/dev/disk/by-label/" + source.substr(6);
  std::error_code error;
  const std::string resolved = std::filesystem::canonical(source, error);
  return error ? source : resolved;
}
}  // namespace

// The reference policy labels all files of a FUSE mount alike ("genfscon fuseblk" in kernel/filesystem.te), and has a
// boolean for each service that may use them. selinuxfs shows a boolean as its current and its pending value.
void check_selinux(const std::string& sys, Findings& findings) {
  if (first_line(sys + "/fs/selinux/enforce") != "1") return;
  std::vector<std::string> off;
  for (const char* name : {"virt_use_fusefs", "httpd_use_fusefs", "samba_share_fusefs"})
    if (first_line(fmt::format("{}/fs/selinux/booleans/{}", sys, name)).starts_with('0')) off.emplace_back(name);
  const std::string booleans =
      off.empty() ? "" : fmt::format("setsebool -P NAME on, for those needed of {}; ", fmt::join(off, ", "));
  findings.note("SELinux", "it is enforcing, and labels every file of the volume fusefs_t",
                booleans + "for a service without a boolean, such as PostgreSQL, mount with -o context=");
}

void check_selinux_label(const std::string& sys, const std::string& helper, Findings& findings) {
  std::array<char, 256> label{};
  if (first_line(sys + "/fs/selinux/enforce") != "1" ||
      getxattr(helper.c_str(), "security.selinux", label.data(), label.size() - 1) <= 0 ||
      !std::string_view(label.data()).contains(":mount_exec_t"))
    return;
  findings.warn("SELinux",
                fmt::format("from /etc/fstab, {} would run as mount_t, which may not join a cluster", helper),
                fmt::format("semodule -i /usr/share/corral/corral.cil && restorecon {}", helper));
}

// lvmdevices(8): LVM ignores every disk that the file does not list, and vgcreate adds a disk only on its own host.
void check_lvm_devices_file(const std::string& etc, const std::string& device, Findings& findings) {
  const std::filesystem::path path(device);
  const bool names_logical_volume = path.parent_path().parent_path() == "/dev" && !device.starts_with("/dev/disk/");
  const std::string file = etc + "/lvm/devices/system.devices";
  if (!names_logical_volume || access(device.c_str(), F_OK) == 0 || access(file.c_str(), F_OK) != 0) return;
  const std::string group = path.parent_path() == "/dev/mapper" ? "GROUP" : path.parent_path().filename().string();
  findings.warn("LVM",
                fmt::format("{} is missing, and LVM uses only the disks in {}, which may hide a volume group that "
                            "another host has created",
                            device, file),
                fmt::format("vgimportdevices {0} && vgchange -ay {0}", group));
}

void check_fstab(const std::string& etc, const std::string& device, Findings& findings) {
  const std::unique_ptr<FILE, decltype(&endmntent)> fstab(setmntent((etc + "/fstab").c_str(), "re"), &endmntent);
  mntent line{};
  std::array<char, 8192> text{};
  while (fstab && getmntent_r(fstab.get(), &line, text.data(), text.size()) != nullptr) {
    if (std::string_view(line.mnt_type) != "corral" || hasmntopt(&line, "_netdev") != nullptr) continue;
    if (hasmntopt(&line, "noauto") != nullptr ||
        device_of_fstab_source(line.mnt_fsname) != device_of_fstab_source(device))
      continue;
    findings.warn("fstab",
                  fmt::format("{} would be unmounted after the network is down, so its mount is refused", line.mnt_dir),
                  "add _netdev to its options in /etc/fstab");
  }
}

}  // namespace corral::doctor
