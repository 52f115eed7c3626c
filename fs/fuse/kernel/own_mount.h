/// How helper threads reach the inodes of the server's own superblock. linux_control.h makes its calls through this.
///
/// The mount point may be covered, moved or in another namespace, so the threads use a detached mount: fsmount(2) finds
/// the superblock by its block device (get_tree_bdev() in fs/super.c), or from Linux 5.15 by its /dev/fuse descriptor
/// (fuse_get_tree() in fs/fuse/inode.c). Files are found by handle, so no name is looked up, and /proc is not needed.
///
/// Everything here may wait for a reply of the server, including the close of a descriptor. Only origins are for the
/// event loop's thread.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <utility>
#include <vector>

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "fs/fuse/kernel/cloned_device.h"
#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

/// What identifies a mounted superblock to fsconfig(2).
struct SuperblockName {
  using SecurityOptions = std::vector<std::pair<std::string, std::string>>;

  std::string block_device;  ///< the source of a fuseblk mount, or empty for the type fuse
  /// SELinux refuses a second mount with other contexts (selinux_set_mnt_opts()). The values have no quotes.
  SecurityOptions security_options{};
  dev_t device = 0;  ///< st_dev of its files
};

/// Makes a detached mount, without a request. With -1 for the /dev/fuse descriptor, a fuseblk superblock is only found
/// and never created (fuse_fill_super() in fs/fuse/inode.c).
Result<FileDescriptor> mount_superblock(const SuperblockName& name, int fuse_device);

/// Whether this process may call open_by_handle_at(2). It needs no mount.
Result<> check_file_handles();

/// An open file between two calls. It waits in a socket's queue, because in the descriptor table it would make this
/// process a user of the mount, which `fuser -km` kills.
class ParkedFile {
 public:
  /// Does nothing after close(), or if a file is parked.
  Result<> park(int file);
  /// A duplicate. Fails with ENOTCONN if nothing is parked.
  Result<FileDescriptor> borrow();
  void close();

 private:
  std::mutex mutex_;
  int socket_ = -1;  ///< only close() closes it, because the destructor may run with another descriptor table
  bool is_closed_ = false;
};

class OwnMount {
 public:
  using Origin = KernelControl::Origin;
  OwnMount(SuperblockName name, ClonedDevice& fuse_device) : name_(std::move(name)), fuse_device_(fuse_device) {}

  /// While this object exists, origin() returns this value for the current thread.
  class Calling {
   public:
    Calling(OwnMount& mount, Origin origin) : mount_(mount), before_(mount.set_origin(origin)) {}
    ~Calling() { mount_.set_origin(before_); }
    Calling(const Calling&) = delete;
    Calling& operator=(const Calling&) = delete;

   private:
    OwnMount& mount_;
    Origin before_;
  };
  Origin origin(std::uint32_t thread);
  /// For a thread that is in a Calling and waits for a reply.
  void set_origin(std::uint32_t thread, Origin origin);

  /// The descriptor of fsmount(2). Making it sends no request.
  Result<FileDescriptor> detached_mount();
  /// The root directory of a detached mount. open_by_handle_at(2) takes no O_PATH descriptor.
  Result<FileDescriptor> open_root(const std::function<void()>& before_open);
  /// The same from a copy of a mount that this process sees. That needs neither s_umount nor the block device, but it
  /// looks the mount point up, and makes that mount busy for a moment.
  Result<FileDescriptor> open_visible_root();
  /// Whether an open() without a root may be waiting for those locks. Any thread may call this.
  bool is_mounting_without_root() const { return mounting_without_root_ != 0; }
  /// `root` has the result of open_root(). If it is null, the thread's working directory takes its place. That is
  /// slower, but opens nothing that an on-access scanner is asked about.
  Result<FileDescriptor> open(ParkedFile* root, KernelControl::Target target, int flags);
  /// Makes umount(2) fail with EBUSY until no open of this object is pending. Such an open keeps the superblock, so the
  /// unmount would otherwise succeed although the volume is neither written nor left.
  void keep_busy_during_opens();
  /// Makes the kernel evict its unused inodes.
  Result<> shrink();

 private:
  Origin set_origin(Origin origin);
  Result<FileDescriptor> open_watched(int flags, const std::function<int()>& open);
  Result<FileDescriptor> open_root_of(const FileDescriptor& mount);
  FileDescriptor visible_mount() const;

  const SuperblockName name_;
  ClonedDevice& fuse_device_;
  std::mutex origins_mutex_;
  std::map<std::uint32_t, Origin> origins_;
  std::atomic<std::size_t> callers_ = 0;
  std::atomic<std::size_t> mounting_without_root_ = 0;
  std::mutex mount_mutex_;
  FileDescriptor shrinking_mount_;
  std::mutex opens_mutex_;
  std::size_t pending_opens_ = 0;
  std::shared_ptr<ParkedFile> busy_mount_;  ///< null unless an open is pending
};

}  // namespace corral
