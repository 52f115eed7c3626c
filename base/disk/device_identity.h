/// A disk's identity, which distinguishes it from a snapshot, clone or dd copy with the same contents.
#pragma once

#include <cstdint>
#include <filesystem>
#include <string>

namespace corral {

/// Returns a hash of the named device's identifier (open_device.h), which is the same on every host. Returns 0 if the
/// name is not a device or file.
///
/// The identifier is that of the SCSI logical unit, NVMe namespace or device-mapper device (a multipath device has its
/// disk's), the iSCSI target and LUN, or the image or backing file. Devices without one get kNoDeviceIdentity, which
/// cannot detect their copies.
std::uint64_t device_identity(const std::string& name);
inline constexpr std::uint64_t kNoDeviceIdentity = 1;

/// The identifier of a whole disk or multipath device, from its sysfs directory. It is the same on every host and path,
/// and empty if there is none.
std::string disk_identity(const std::filesystem::path& directory);

/// Whether two identities prove that the devices are the same, and not copies.
constexpr bool is_same_device(std::uint64_t one, std::uint64_t other) {
  return one == other && one > kNoDeviceIdentity;
}

}  // namespace corral
