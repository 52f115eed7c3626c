/// Settings of a host that keep applications or the mount from a volume that is otherwise fine. Enterprise Linux 9
/// enables SELinux and LVM's devices file by default.
#pragma once

#include <string>

#include "tools/doctor/finding.h"

namespace corral::doctor {

/// If SELinux enforces, names the booleans that still keep confined services from the volume. `sys` is /sys.
void check_selinux(const std::string& sys, Findings& findings);

/// If the device is missing and LVM has a devices file, says how to import the volume group. `etc` is /etc.
void check_lvm_devices_file(const std::string& etc, const std::string& device, Findings& findings);

/// Warns of a line in fstab that mounts the device without _netdev. For a volume that needs the network.
void check_fstab(const std::string& etc, const std::string& device, Findings& findings);

}  // namespace corral::doctor
