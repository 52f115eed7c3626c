/// A device of the real world, as it is opened by name (open_device.h): one that must be closed.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "base/async/task.h"
#include "base/disk/device.h"

namespace corral {

class EventLoop;

/// What the next process needs after an upgrade, so that the disk and the host see no new user.
struct DeviceInheritance {
  int image = -1;           ///< an image file's descriptor, which carries its locks; the next device duplicates it
  std::uint64_t nexus = 0;  ///< the iSCSI session's ID
};

struct StorageOptions {
  bool read_only = false;
  /// Refuse a device that is in use, and refuse it to others on this host.
  bool exclusive = true;
  /// The claim on a block device is held already, by this process's own mount in the kernel.
  bool claimed = false;
  /// An image file that other processes of this host, nodes of the same cluster, use at the same time: refused only
  /// where another process uses it alone.
  bool shared_file = false;
  /// Operations with the device at a time; more wait their turn. This exceeds DeviceGeometry::queue_depth.
  unsigned queue_depth = 144;
  DeviceInheritance inherited{};
};

class StorageDevice : public Device {
 public:
  /// Gives up the exclusive use of a block device, for a mount in the kernel that takes it over (type fuseblk).
  virtual void release_claim() {}
  /// From now on so many threads share the work of carry() while there is much of it, where the kind of device can.
  virtual Result<> carry_on_threads(EventLoop&, unsigned /*threads*/) { return {}; }
  /// Commands wait at least so long for a lost connection, unless the user has set that time.
  virtual void outlast_outages(Duration) {}
  /// For what must outlast the device's last operation: it is destroyed when the device was.
  void accompany(std::shared_ptr<void> companion) { companion_ = std::move(companion); }
  /// What an operator should know of the way in which the device is served; empty where there is nothing to tell.
  virtual std::string remark() const { return {}; }
  virtual DeviceInheritance inheritance() const { return {}; }
  /// Takes no more operations (ESHUTDOWN) and returns when all have completed. Flushes nothing.
  virtual Task<void> close() = 0;

 private:
  std::shared_ptr<void> companion_;
};

}  // namespace corral
