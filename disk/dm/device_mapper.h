/// Block devices of the kernel's device-mapper that this program makes: the few calls that it takes, without a library
/// (linux/dm-ioctl.h). All of them may wait for the disk: for helper threads.
///
/// Each device carries the process that made it in its identity, so that others can tell when that has ended. What a
/// dead process leaves behind still writes to the disk, and must not be let do so once this host is registered there
/// anew: see fail_left_over_maps().
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/result.h"

namespace corral {

/// Part of a device: `type` and `parameters` as in a table of dmsetup(8).
struct MapSegment {
  std::uint64_t first_sector = 0;  ///< of 512 bytes, as all here
  std::uint64_t sectors = 0;
  std::string type;
  std::string parameters{};
  bool operator==(const MapSegment&) const = default;
};

struct MapDevice {
  std::string name;  ///< "/dev/mapper/" and this
  std::string identity;
  std::uint64_t sectors = 0;
};

class DeviceMapper {
 public:
  virtual ~DeviceMapper() = default;
  /// Takes a name that no device has. The disks beneath are the device-mapper's from then on: no other program of this
  /// host gets them for itself. EBUSY where one has them.
  virtual Result<> create(const MapDevice& device, std::span<const MapSegment> table, bool read_only) = 0;
  /// Another table, for what comes from now on. Returns when nothing is on its way by the old one any more.
  virtual Result<> replace(const std::string& name, std::span<const MapSegment> table) = 0;
  /// Requests wait until replace(). Returns when nothing is on its way any more. Should another program have the device
  /// go on meanwhile, what waited gets errors.
  virtual Result<> hold(const MapDevice& device) = 0;
  /// EBUSY where a program has it open.
  virtual Result<> remove(const std::string& name) = 0;
  /// It goes when the last program closes it.
  virtual Result<> remove_later(const std::string& name) = 0;
  /// Those of which the identity begins like this.
  virtual Result<std::vector<MapDevice>> list(const std::string& identity) = 0;
};

/// The kernel's. Where it has no device-mapper, or has it not loaded, list() finds nothing and loads nothing.
std::unique_ptr<DeviceMapper> kernel_device_mapper();

/// What the identities of this process's devices begin with, or of another one of this host.
std::string map_identity(pid_t process);

/// Every request to the device gives an error from now on; it is removed now, or when it is closed.
Result<> fail_map(DeviceMapper& mapper, const MapDevice& device);
/// The same for all that a process has made.
Result<> fail_maps(DeviceMapper& mapper, const std::string& identity);
/// The same for those of every process of this host that has ended. To be called before this host registers its key at
/// a disk: the reservation has kept their writes from it until then. Errors: what could not be stopped.
Result<> fail_left_over_maps(DeviceMapper& mapper);

}  // namespace corral
