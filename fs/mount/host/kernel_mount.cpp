#include "fs/mount/host/kernel_mount.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <thread>
#include <tuple>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/disk/device_users.h"
#include "base/disk/open_device.h"
#include "base/file_descriptor.h"
#include "base/first_line.h"
#include "base/mount_table.h"
#include "fs/control/control_listener.h"
#include "fs/control/control_socket.h"
#include "fs/fuse/kernel/new_mount_api.h"
#include "fs/mount/host/dead_mount.h"
#include "fs/mount/host/device_alias.h"
#include "fs/mount/host/fuse_mount_settings.h"

namespace corral {

namespace {

/// /dev/dm-N differs from host to host, and /dev/mapper/NAME does not. mount(8) also gives the kernel that name.
std::string stable_device_path(const std::string& path) {
  if (!path.starts_with("/dev/dm-")) return path;
  const std::string named = "/dev/mapper/" + first_line("/sys/block/" + path.substr(5) + "/dm/name");
  std::error_code error;
  return std::filesystem::canonical(named, error) == path ? named : path;
}

/// Writes the kernel's dirty pages. A remount that changes nothing does that without an open, which an on-access
/// scanner could block (fuse_reconfigure() in fs/fuse/inode.c). An error must not stop the unmount: syncfs(2) has
/// written what it could, and also reports changes that an earlier incarnation has lost.
void write_pages(const std::string& place, const Logger& log) {
  const FileDescriptor context(static_cast<int>(syscall(SYS_fspick, AT_FDCWD, place.c_str(), kPickCloseOnExec)));
  if (context && syscall(SYS_fsconfig, context.get(), kConfigReconfigure, nullptr, nullptr, 0) == 0) return;
  const FileDescriptor directory(open(place.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (directory ? syncfs(directory.get()) != 0 : errno != ENOTCONN)
    log.error("syncing {}: {}; changes that were not synced may be lost", place, strerror(errno));
}

/// Reading the mount table takes /proc and a descriptor. Without them only the mount on `directory` is found.
std::vector<MountEntry> mounts_to_end(const std::string& directory) {
  if (std::vector<MountEntry> table = read_mount_table(); !table.empty()) return table;
  const Result<struct statx> status = stat_mount_point(directory);
  if (!status) return {};
  return {{.id = status->stx_mnt_id,
           .device = makedev(status->stx_dev_major, status->stx_dev_minor),
           .root = "/",
           .directory = directory,
           .type = kBlockMountType,
           .source = ""}};
}

Result<> mount_source(const std::string& source, const std::string& directory, const char* type, unsigned long flags,
                      const std::string& options, bool only_replaces = false, const DeviceAlias* alias = nullptr) {
  const MountCall call = [&](const std::string& target) {
    return ::mount(source.c_str(), target.c_str(), type, flags, options.c_str()) == 0 ? 0 : errno;
  };
  const Result<> mounted = mount_in_place(
      directory,
      [&](const std::string& target) { return alias != nullptr ? alias->mount(target, call) : call(target); },
      only_replaces);
  if (!mounted) return std::unexpected(mounted.error().within(fmt::format("mounting {} on {}", source, directory)));
  return {};
}

Result<LoopDevice> attach_loop_device(const KernelMount::Request& request) {
  if (!names_path(request.source)) return LoopDevice::attach_stand_in(request.source, request.volume);
  return LoopDevice::attach(request.source, (request.flags & MS_RDONLY) != 0 && !request.may_write);
}
}  // namespace

KernelMount::~KernelMount() {
  if (LoopDevice::may_be_stand_in(device_number_)) LoopDevice::remove_stand_in(request_.volume);
}

std::optional<MountEntry> KernelMount::find_mount_elsewhere(const std::string& source, const std::string& directory) {
  const std::optional<dev_t> device = block_device_number(source);
  if (!device) return std::nullopt;
  for (const MountEntry& mount : read_mount_table()) {
    const bool same = is_mount_of(mount, *device) || mount.source == source;
    if (!same || !mount.is_corral() || mount.root != "/" || !is_in_sight(mount)) continue;
    if (mount.directory == directory || is_dead(mount)) return std::nullopt;
    return mount;
  }
  return std::nullopt;
}

/// A mount of its own, which does not get what is mounted in the first one. With mount(2) alone, for Linux 5.10 has no
/// mount_setattr(2).
Result<> KernelMount::mount_again(const MountEntry& mount, const std::string& directory, unsigned long flags) {
  TRY_VOID(mount_source(mount.directory, directory, nullptr, MS_BIND, {}));
  if (::mount(nullptr, directory.c_str(), nullptr, MS_PRIVATE, nullptr) == 0 &&
      ::mount(nullptr, directory.c_str(), nullptr, MS_REMOUNT | MS_BIND | flags, nullptr) == 0)
    return {};
  return fail(errno, "{} is mounted on {}; mounting it on {} as well: {}", mount.source, mount.directory, directory,
              strerror(errno));
}

bool KernelMount::is_mounted_on(const std::string& source, const std::string& directory) {
  const std::optional<MountEntry> top = top_mount_on(directory);
  return top && is_mount_of_volume(*top, source) && !is_dead(*top);
}

Result<FileDescriptor> KernelMount::open_channel(const Request& request) {
  if (geteuid() != 0) {
    TRY(user_mount_, UserMount::mount(request.source, request.directory, request.flags));
    return user_mount_->channel();
  }
  FileDescriptor channel(open("/dev/fuse", O_RDWR | O_NONBLOCK | O_CLOEXEC));
  if (!channel) return fail(errno, "/dev/fuse: {}; is the kernel module fuse loaded?", strerror(errno));
  return channel;
}

Result<> KernelMount::mount(int fuse_device, Request request, const Logger& log) {
  request_ = std::move(request);
  if (user_mount_) {
    remember_mount();
    return {};
  }
  const std::optional<MountEntry> dead = dead_mount_on(request_.directory);
  replaces_dead_mount_ = dead.has_value();
  std::string options = fuse_mount_options(fuse_device);
  if (!request_.security_options.empty()) options += "," + request_.security_options;
  std::string block_options = fmt::format("{},blksize={}", options, request_.block_size);

  Result<> mounted;
  if (!request_.sync_device.empty()) {
    mounted = mount_under_own_name(request_.sync_device, block_options, log);
  } else if (request_.claimed || claim_) {
    mounted = mount_placeholder(block_options, true, log);
  } else if (block_device_number(request_.source)) {
    mounted = mount_as_block_device(stable_device_path(request_.source), block_options);
    if (!mounted && mounted.error().code() == EBUSY && claim_device())
      mounted = mount_placeholder(block_options, false, log);
  } else if (auto loop = attach_loop_device(request_); loop) {
    mounted = mount_as_block_device(loop->path, block_options);
  } else {
    log.warning("umount will return before the volume is written: {}", loop.error().describe());
    mounted = mount_plain(options);
  }
  if (mounted) remember_mount();
  if (mounted && dead && dead->source != (block_device_.empty() ? request_.source : shown_source_))
    UtabEntry::erase(dead->source, dead->directory);
  if (mounted && !noted_)
    log.warning("{}umount may return before the volume is written: {}",
                request_.needs_network ? "systemd will not see the option _netdev, and " : "",
                noted_.error().describe());
  return mounted;
}

/// `device` is a stand-in.
Result<> KernelMount::mount_under_own_name(const std::string& device, const std::string& options, const Logger& log) {
  if (request_.claimed || !names_path(request_.source)) return mount_as_block_device(device, options);
  const std::string name = stable_device_path(request_.source);
  if (!claim_ && block_device_number(request_.source) && !claim_device())
    return fail(errno, "{} is in use, or already mounted on {}", name, request_.directory);
  const Result<DeviceAlias> alias = DeviceAlias::make(device, name);
  if (!alias) log.warning("the mount table will show {} in place of {}: {}", device, name, alias.error().describe());
  return mount_as_block_device(device, options, alias ? &*alias : nullptr);
}

Result<> KernelMount::mount_as_block_device(const std::string& device, const std::string& options,
                                            const DeviceAlias* alias) {
  shown_source_ = alias != nullptr ? alias->name() : device;
  write_utab(shown_source_);
  // The mount gets the number of its block device (set_bdev_super() in fs/super.c).
  struct stat status{};
  if (stat(device.c_str(), &status) != 0) return fail(errno, "{}: {}", device, strerror(errno));
  const std::string socket = control_socket_path(status.st_rdev);
  Result<FileDescriptor> listener = open_control_listener(socket);
  Result<> mounted = mount_source(shown_source_, request_.directory, kBlockMountType, request_.flags, options,
                                  request_.only_replaces, alias);
  if (mounted) {
    block_device_ = device;
    device_number_ = status.st_rdev;
    if (listener) control_listener_ = *std::move(listener);
    return {};
  }
  if (listener) unlink(socket.c_str());
  if (mounted.error().code() == EBUSY)
    return fail(EBUSY, "{} is in use, or already mounted on {}", shown_source_, request_.directory);
  return mounted;
}

bool KernelMount::claim_device() {
  claim_ = FileDescriptor(open(request_.source.c_str(), O_RDONLY | O_EXCL | O_CLOEXEC));
  return static_cast<bool>(claim_);
}

/// The supervisor has been told to close its copy, and may not have run since.
void KernelMount::release_claim() {
  constexpr int kAttempts = 200;
  if (!claim_) return;
  claim_ = FileDescriptor();
  for (int attempt = 0; attempt < kAttempts && !claim_device() && errno == EBUSY; ++attempt)
    std::this_thread::sleep_for(std::chrono::milliseconds(5));
  claim_ = FileDescriptor();
}

Result<> KernelMount::mount_placeholder(const std::string& options, bool under_own_name, const Logger& log) {
  TRY(const LoopDevice loop, LoopDevice::attach_stand_in(request_.source, request_.volume));
  return under_own_name ? mount_under_own_name(loop.path, options, log) : mount_as_block_device(loop.path, options);
}

/// umount(8) drops its privileges before it runs a helper, so an ordinary user could not unmount through one.
void KernelMount::write_utab(const std::string& source) {
  if (request_.needs_network || !request_.users_unmount)
    noted_ = utab_.write(source, request_.directory, request_.needs_network);
}

Result<> KernelMount::mount_plain(const std::string& options) {
  write_utab(request_.source);
  return mount_source(request_.source, request_.directory, kPlainMountType, request_.flags, options,
                      request_.only_replaces);
}

/// The server reads no request yet, so this must not look the mount point up.
void KernelMount::remember_mount() {
  const std::optional<MountEntry> top = top_mount_on(request_.directory);
  if (block_device_.empty() && (!top || !top->is_corral())) return;
  if (block_device_.empty()) device_number_ = top->device;
  // These are an earlier mount's. One that cannot be removed shows in the status when it matters.
  for (const MountHold kind : {MountHold::rejoin, MountHold::binds})
    std::ignore = release_hold(device_number_, kind);
  std::string number = fmt::format("/sys/class/bdi/{}:{}", major(device_number_), minor(device_number_));
  // Mounts of type fuseblk have one of their own beside the device's.
  backing_device_info_ = access((number + "-fuseblk").c_str(), F_OK) == 0 ? number + "-fuseblk" : number;
}

std::optional<std::string> KernelMount::hold(MountHold kind) const {
  return read_hold(device_number_, kind);
}

void KernelMount::restore(const Saved& saved, Request request, FileDescriptor claim) {
  request_ = std::move(request);
  claim_ = std::move(claim);
  device_number_ = saved.number;
  block_device_ = saved.block_device;
  backing_device_info_ = saved.backing_device_info;
  utab_.adopt(saved.utab_line);
}

void KernelMount::tune_page_cache() const {
  const auto set = [this](const char* name, std::string_view value) {
    const FileDescriptor setting(open((backing_device_info_ + name).c_str(), O_WRONLY | O_CLOEXEC));
    if (setting) std::ignore = write(setting.get(), value.data(), value.size());
  };
  set("/read_ahead_kb", kReadAheadKibibytes);
  // FUSE gets 1% of the host's dirty limit (fuse_bdi_init()), so each pass over a larger mapping would write it again.
  // Half of the limit is below the point where other filesystems' writers are throttled (dirty_freerun_ceiling()).
  set("/max_ratio", "50");
}

Result<KernelMount::Unmounted> KernelMount::unmount(const Logger& log) const {
  if (user_mount_) {
    write_pages(request_.directory, log);
    user_mount_->unmount();
    return Unmounted::unseen;
  }
  Unmounted outcome = Unmounted::not_ours;
  std::vector<MountEntry> mounts = mounts_to_end(request_.directory);
  std::ranges::reverse(mounts);  // one may be mounted in another
  std::erase_if(mounts,
                [this](const MountEntry& mount) { return mount.device != device_number_ || !mount.is_corral(); });
  const bool keeps_binds =
      hold(MountHold::binds) && std::ranges::any_of(mounts, [](const MountEntry& mount) { return mount.root != "/"; });
  for (const MountEntry& mount : mounts) {
    if (!is_in_sight(mount)) continue;
    // A bind mount, another mount namespace or an open file may keep the superblock. The unmount then writes nothing.
    write_pages(mount.directory, log);
    if (keeps_binds) {
      outcome = Unmounted::detached;
      if (mount.root != "/") continue;
    }
    TRY(const Unmounted one, unmount_from(mount.directory));
    if (outcome != Unmounted::detached && one != Unmounted::not_ours) outcome = one;
  }
  return outcome;
}

void KernelMount::undo(const Logger& log) const {
  if (!replaces_dead_mount_) {
    [[maybe_unused]] const auto unmounted = unmount(log);
    return;
  }
  for (const MountEntry& mount : read_mount_table()) {
    if (mount.device != device_number_ || mount.directory != request_.directory) continue;
    // The mount is dead too, so a failure only keeps the device busy.
    if (const Result<> covered = cover_mount(mount, log); !covered) log.warning("{}", covered.error().describe());
  }
}

Result<KernelMount::Unmounted> KernelMount::unmount_from(const std::string& place) {
  if (umount2(place.c_str(), UMOUNT_NOFOLLOW) == 0) return Unmounted::completely;
  if (errno == EINVAL) return Unmounted::not_ours;
  if (errno != EBUSY) return fail(errno, "unmounting {}: {}", place, strerror(errno));
  if (umount2(place.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) != 0)
    return fail(errno, "detaching {}: {}", place, strerror(errno));
  return Unmounted::detached;
}

Result<> KernelMount::remount(const std::string& directory, unsigned long flags) {
  if (::mount(nullptr, directory.c_str(), nullptr, flags | MS_REMOUNT, nullptr) == 0) return {};
  return fail(errno, "remounting {}: {}", directory, strerror(errno));
}

}  // namespace corral
