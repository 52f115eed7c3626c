/// Creates and manages device-mapper devices with raw ioctls (linux/dm-ioctl.h). Every call may block on the disk, so
/// use them from helper threads.
///
/// Each device's UUID names the process that created it, so that others can tell when that process has died. A dead
/// process's devices can still write, and must be stopped before this host registers with the disk again. See
/// fail_left_over_maps().
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/result.h"

namespace corral {

/// One table line. `type` and `parameters` are as in dmsetup(8).
struct MapSegment {
  std::uint64_t first_sector = 0;  ///< all sectors here are 512 bytes
  std::uint64_t sectors = 0;
  std::string type;
  std::string parameters{};
  bool operator==(const MapSegment&) const = default;
};

struct MapDevice {
  std::string name;  ///< the name below /dev/mapper
  std::string identity;
  std::uint64_t sectors = 0;
};

class DeviceMapper {
 public:
  virtual ~DeviceMapper() = default;
  /// Creates a device with an unused name. Device-mapper then holds the underlying disks, so no other process can claim
  /// them exclusively. Fails with EBUSY if one already has.
  virtual Result<> create(const MapDevice& device, std::span<const MapSegment> table, bool read_only) = 0;
  /// Switches to a new table. Returns when no I/O is in flight through the old one.
  virtual Result<> replace(const std::string& name, std::span<const MapSegment> table) = 0;
  /// Suspends the device until replace(), and returns when no I/O is in flight. If another process resumes it
  /// meanwhile, the queued I/O fails.
  virtual Result<> hold(const MapDevice& device) = 0;
  /// Fails with EBUSY if the device is open.
  virtual Result<> remove(const std::string& name) = 0;
  /// Deferred removal, at the last close.
  virtual Result<> remove_later(const std::string& name) = 0;
  /// Lists the devices whose UUID has this prefix.
  virtual Result<std::vector<MapDevice>> list(const std::string& identity) = 0;
};

/// The kernel's implementation. If dm_mod is not loaded, list() returns nothing and does not load it.
std::unique_ptr<DeviceMapper> kernel_device_mapper();

/// The UUID prefix of the devices of all Corral processes.
inline constexpr const char* kMapIdentityPrefix = "CORRAL-";
/// The UUID prefix of the devices of this process, or of another local one.
std::string map_identity(pid_t process);
/// The prefix for the devices that this process creates.
std::string own_map_identity();
/// Those devices belong to this other process, which outlasts a crash of the mount process. Call it before any thread
/// is started.
void set_map_owner(pid_t process);

/// Makes all further I/O to the device fail, and removes it now or at its last close.
Result<> fail_map(DeviceMapper& mapper, const MapDevice& device);
/// The same for all devices that a process has created.
Result<> fail_maps(DeviceMapper& mapper, const std::string& identity);
/// The same for the devices of all dead processes on this host. Call this before the host registers its key, because
/// until then the reservation blocks their writes. Fails if a device could not be stopped.
Result<> fail_left_over_maps(DeviceMapper& mapper);

}  // namespace corral
