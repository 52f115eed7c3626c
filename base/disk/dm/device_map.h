/// Queries the table of a device-mapper device.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral {

/// One line of a table, as "dmsetup table" shows it.
struct MapTarget {
  std::uint64_t sectors = 0;
  std::string type;
  std::string parameters{};  ///< of "linear" and "striped" only: those of others may contain keys
  bool operator==(const MapTarget&) const = default;
};
using MapTable = std::vector<MapTarget>;

/// Reads the live table of one device (DM_TABLE_STATUS in linux/dm-ioctl.h), also while the device is suspended.
class MapTableReader {
 public:
  explicit MapTableReader(dev_t device) : device_(device) {}
  /// EACCES without CAP_SYS_ADMIN, ENXIO where there is no such device. After a first success, any thread may call it.
  Result<MapTable> read();

 private:
  dev_t device_;
  FileDescriptor control_;
};

/// The type of each target of the device's live table. Errors as above.
Result<std::vector<std::string>> map_target_types(dev_t device);

/// The devices ("8:16") to which the linear and striped targets map, each once.
std::vector<std::string> devices_of(const MapTable& table);

/// Where the first `sectors` sectors are stored, as text. Two tables give the same text if they store each of these
/// sectors in the same place, however they are split into targets, and whatever follows. `name_of` names a device.
std::string describe_mapping(const MapTable& table, std::uint64_t sectors,
                             const std::function<std::string(const std::string&)>& name_of);

}  // namespace corral
