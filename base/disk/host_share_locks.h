/// Implements HostShare with OFD locks (F_OFD_SETLK) on the disk's device node. Byte 0 is the mutex, and writers lock
/// the byte whose offset is their key. The locks are advisory and block no I/O.
#pragma once

#include <functional>
#include <string>

#include "base/disk/host_share.h"
#include "base/file_descriptor.h"

namespace corral {

class HostShareLocks final : public HostShare {
 public:
  using Open = std::function<Result<FileDescriptor>()>;
  /// `open` must return a new read-write open file description on each call. It is first called on demand.
  explicit HostShareLocks(Open open) : open_(std::move(open)) {}

  Result<bool> enter() override;
  void leave() override;
  Result<ReservationKey> key_of_others() override;
  Result<> write_under(ReservationKey key) override;

 private:
  Result<int> file();

  Open open_;
  FileDescriptor file_;
  ReservationKey key_{};
};

/// Opens the disk's node in the kernel's own devtmpfs. Locks belong to the inode, and a container's /dev may have a
/// different one for the same disk. `name` is the kernel name, such as "sda".
Result<FileDescriptor> open_in_devtmpfs(const std::string& name);

}  // namespace corral
