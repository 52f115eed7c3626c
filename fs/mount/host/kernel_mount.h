/// mount(2) and umount(2) of a Corral mount. All of it may block on requests to the mount itself: call it on a helper
/// thread, never on the loop's.
///
/// The mount is of type fuseblk, whose umount(2) waits until the front has answered DESTROY: when umount returns, the
/// volume is written and its journal clean. fuseblk wants a block device, which the kernel then holds exclusively. For
/// an image file a loop device is attached for that purpose alone, and for a disk behind iSCSI a stand-in;
/// the filesystem's own I/O goes to the file or the disk.
///
/// So it is also done for a block device on hosts that forbid writing to mounted ones (bdev_allow_write_mounted=0, or a
/// kernel built without CONFIG_BLK_DEV_WRITE_MOUNTED, from Linux 6.8 on): there a device that this process has open for
/// writing cannot be mounted, nor written when it is (bdev_may_open() in the kernel's block/bdev.c).
///
/// Before Linux 6.18 every mount is on the stand-in of sync_device.h. The mount table still shows the name of the block
/// device or the image file, and this process holds the block device exclusively in the kernel's place.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "base/file_descriptor.h"
#include "base/log.h"
#include "base/mount_table.h"
#include "base/result.h"
#include "fs/control/mount_holds.h"
#include "fs/mount/host/loop_device.h"
#include "fs/mount/host/user_mount.h"
#include "fs/mount/host/utab_entry.h"

namespace corral {

class DeviceAlias;

class KernelMount {
 public:
  struct Request {
    std::string source;     ///< block device or image file, absolute, or iscsi:// name
    std::string directory;  ///< mount point, absolute
    unsigned long flags = 0;
    std::string security_options;  ///< SELinux contexts for the kernel, as given
    std::uint32_t block_size = 0;
    /// The device-mapper has the block device for this mount: the kernel's mount must not claim it.
    bool claimed = false;
    VolumeIdentity volume{};
    bool needs_network = false;  ///< _netdev
    bool users_unmount = false;  ///< the option `users`
    bool only_replaces = false;  ///< as for mount_in_place()
    bool may_write = false;      ///< a remount can lift MS_RDONLY
    std::string sync_device{};   ///< the path of the device of sync_device.h, if there is one
  };

  KernelMount() = default;
  ~KernelMount();
  KernelMount(const KernelMount&) = delete;
  KernelMount& operator=(const KernelMount&) = delete;

  /// The live mount of the block device, if it has one on another directory.
  static std::optional<MountEntry> find_mount_elsewhere(const std::string& source, const std::string& directory);
  /// Mounts that on `directory` as well, as the kernel's own filesystems do; of `flags` it has its own.
  static Result<> mount_again(const MountEntry& mount, const std::string& directory, unsigned long flags);

  /// Whether its live mount is on `directory` already.
  static bool is_mounted_on(const std::string& source, const std::string& directory);

  /// An opened /dev/fuse. An ordinary user's is that of a mount that is there by then.
  Result<FileDescriptor> open_channel(const Request& request);
  /// Mounts with that channel; the kernel's requests come from then on. EBUSY if the device is in use. A dead
  /// mount on the directory is replaced (dead_mount.h).
  Result<> mount(int fuse_device, Request request, const Logger& log);

  /// st_dev of the mount's files; 0:0 where it could not be found out.
  dev_t device_number() const { return device_number_; }
  /// The control socket, which listens from before the mount appears. It is empty if the device number was not known
  /// in advance, or if the socket could not be made then.
  FileDescriptor take_control_listener() { return std::move(control_listener_); }
  /// The reason of this hold on the mount, if it has one.
  std::optional<std::string> hold(MountHold kind) const;
  /// The block device of the kernel's mount, or empty if its type is not fuseblk.
  const std::string& block_device() const { return block_device_; }

  /// For a process that continues the mount.
  struct Saved {
    dev_t number = 0;
    std::string block_device;
    std::string backing_device_info;
    std::string utab_line;
  };
  Saved save() const { return {device_number_, block_device_, backing_device_info_, utab_.line()}; }
  int claim() const { return claim_.get(); }
  /// Before mount(): the device is claimed through this descriptor, if there is one (dead_superblock.h).
  void adopt_claim(FileDescriptor claim) { claim_ = std::move(claim); }
  /// Lets other programs use the block device, which they expect as soon as umount(2) returns.
  void release_claim();
  void restore(const Saved& saved, Request request, FileDescriptor claim);

  /// Sets how far the kernel reads ahead, and how many pages may be dirty. A failure only costs speed.
  void tune_page_cache() const;

  enum class Unmounted {
    completely,
    detached,  ///< out of sight, but files are open: the kernel's dirty pages have been written
    unseen,    ///< the same, but whether files are open is not told to an ordinary user
    not_ours,  ///< something else is mounted there by now, or nothing
  };
  /// Unmounts wherever it is mounted, if need be with files still open. MountHold::binds exempts bind mounts.
  Result<Unmounted> unmount(const Logger& log) const;
  /// Reverts mount() after a failed start. If that replaced a dead mount, the directory has one again.
  void undo(const Logger& log) const;
  bool is_user_mount() const { return user_mount_ != nullptr; }

  /// MS_REMOUNT with generic flags (ro, nodev, ...): the front is not asked.
  static Result<> remount(const std::string& directory, unsigned long flags);

 private:
  /// Opens the block device exclusively. False where another program or mount of this host has done so already.
  bool claim_device();
  Result<> mount_placeholder(const std::string& options, bool under_own_name, const Logger& log);
  Result<> mount_under_own_name(const std::string& device, const std::string& options, const Logger& log);
  Result<> mount_as_block_device(const std::string& device, const std::string& options,
                                 const DeviceAlias* alias = nullptr);
  Result<> mount_plain(const std::string& options);
  void write_utab(const std::string& source);
  void remember_mount();
  static Result<Unmounted> unmount_from(const std::string& place);

  Request request_;
  std::unique_ptr<UserMount> user_mount_;  ///< where the process is an ordinary user's
  FileDescriptor claim_;                   ///< on the block device, where the kernel's mount holds another one
  FileDescriptor control_listener_;
  UtabEntry utab_;
  Result<> noted_;  ///< of the last write_utab()
  bool replaces_dead_mount_ = false;
  dev_t device_number_ = 0;
  std::string block_device_;
  std::string shown_source_;         ///< in the mount table; only mount() sets it
  std::string backing_device_info_;  ///< folder of the mount's read-ahead setting
};

}  // namespace corral
