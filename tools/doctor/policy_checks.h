/// Checks for host settings that block the mount of a healthy volume, or applications' access to it. Enterprise Linux 9
/// enables SELinux and LVM's devices file by default.
#pragma once

#include <string>

#include "tools/doctor/finding.h"

namespace corral::doctor {

/// If SELinux is enforcing, reports the booleans that still deny confined services access to the volume. `sys` is the
/// path of /sys.
void check_selinux(const std::string& sys, Findings& findings);

/// If SELinux is enforcing, reports a mount helper that lacks the label of Corral's policy module.
void check_selinux_label(const std::string& sys, const std::string& helper, Findings& findings);

/// If the device is missing and LVM has a devices file, explains how to import the volume group. `etc` is the path of
/// /etc.
void check_lvm_devices_file(const std::string& etc, const std::string& device, Findings& findings);

/// Warns about an fstab line that mounts the device without _netdev. Call this for a volume that needs the network.
void check_fstab(const std::string& etc, const std::string& device, Findings& findings);

}  // namespace corral::doctor
