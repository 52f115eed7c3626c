#include "tools/corral/snapshot/view_mount.h"

#include <cstring>
#include <filesystem>
#include <fstream>
#include <ranges>

#include <sys/mount.h>
#include <sys/statvfs.h>

#include "base/mount_table.h"
#include "base/system_random.h"
#include "fs/fuse/kernel/caller_groups.h"
#include "fs/mount/host/dead_mount.h"
#include "fs/mount/host/fuse_mount_settings.h"
#include "fs/mount/host/remount_watch.h"
#include "fs/mount/options/front_settings.h"
#include "tools/corral/mounts.h"

namespace corral {

namespace {
constexpr const char* kViewType = "fuse.corral-snapshot";
constexpr int kMostSymlinks = 40;
/// Half of it holds metadata. The other half is for dirty data, and stays unused.
constexpr std::uint64_t kViewCacheBytes = std::uint64_t{192} << 20;

/// An old setuid program may have a hole that the live volume has fixed since.
unsigned long flags_for_view(const std::string& live) {
  const std::optional<MountEntry> mount = corral::top_mount_on(live);
  return MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOATIME |
         (mount ? flags_in_effect(*mount) & (MS_NOEXEC | MS_NOSYMFOLLOW) : 0);
}
}  // namespace

Result<std::string> ViewMount::prepare_directory(const std::string& directory, const std::string& live) {
  namespace files = std::filesystem;
  std::error_code error;
  // canonical() would fail on a dead view.
  files::path place = files::absolute(directory, error);
  for (int links = 0; links < kMostSymlinks; ++links) {
    place = (place / "").lexically_normal().parent_path();
    place = files::canonical(place.parent_path(), error) / place.filename();
    const files::path target = files::read_symlink(place, error);
    if (error) break;
    place = place.parent_path() / target;
  }
  if (const std::optional<MountEntry> top = corral::top_mount_on(place); top && top->type == kViewType) {
    struct statvfs unused{};
    if (statvfs(place.c_str(), &unused) != 0 && is_disconnected(errno)) umount2(place.c_str(), MNT_DETACH);
  }
  std::string path = files::canonical(directory, error);
  if (error) return fail(error.value(), "{}: {}; the view needs an existing directory", directory, error.message());
  if (corral::top_mount_on(path))
    return fail(EBUSY, "{} is a mount point already; unmount it, or choose another directory", directory);
  if (!files::is_directory(path, error)) return fail(ENOTDIR, "{}: not a directory", directory);
  if (mount_containing(path))
    return fail(EINVAL, "{} is on a Corral volume, where another node could remove it; choose a local directory",
                directory);
  if (live.starts_with(path + "/")) return fail(EINVAL, "a view on {} would hide {}", directory, live);
  return path;
}

Task<Result<>> ViewMount::mount(Device& snapshot, bool has_acls, std::string live, std::string directory) {
  MountArguments arguments;
  // The journals of a frozen volume are clean, so a spectator misses nothing.
  CO_TRY_VOID(arguments.add_options("lockproto=lock_nolock,spectator,noatime"));
  arguments.finish();
  arguments.filesystem.acl = has_acls;
  arguments.filesystem.cache_bytes = kViewCacheBytes;
  const Filesystem::Environment environment{.executor = loop_.executor(),
                                            .device = snapshot,
                                            .log = log_,
                                            .random_seed = random_seed(),
                                            .in_additional_groups = in_additional_groups};
  CO_TRY(filesystem_, co_await Filesystem::mount(environment, arguments.filesystem));

  FileDescriptor channel(open("/dev/fuse", O_RDWR | O_NONBLOCK | O_CLOEXEC));
  if (!channel) co_return fail(errno, "/dev/fuse: {}", std::strerror(errno));
  const std::string options = fuse_mount_options(channel.get());
  if (::mount(live.c_str(), directory.c_str(), kViewType, flags_for_view(live), options.c_str()) != 0)
    co_return fail(errno, "mounting the view on {}: {}", directory, std::strerror(errno));
  number_ = corral::top_mount_on(directory).value_or(MountEntry()).device;
  directory_ = std::move(directory);
  FrontSettings settings = front_settings(arguments, false);
  settings.tracks_writers = false;
  // It would tie this process to its reader's CPU, although most of its time goes to waiting for the mount process.
  settings.follows_client = false;
  front_ = Front::on_device(loop_, std::make_shared<const FuseDevice>(loop_, std::move(channel)), filesystem_.get(),
                            VolumeFacts::of(*filesystem_), settings, Logger(log_));
  CO_TRY_VOID(front_->connection().start());
  CO_TRY_VOID(co_await front_->connection().ready());
  // A failure only costs speed.
  std::ofstream(fmt::format("/sys/class/bdi/{}:{}/read_ahead_kb", major(number_), minor(number_)))
      << kReadAheadKibibytes;
  co_return Result<>{};
}

Result<> ViewMount::check_served() const {
  if (!front_ || front_->counters().failures == 0) return {};
  return fail(EIO, "the view has returned errors, for damage (corral snapshot --check) or for files under corral map");
}

Result<> ViewMount::check_mounted() const {
  if (front_->connection().reads_requests() &&
      corral::top_mount_on(directory_).value_or(MountEntry()).device == number_)
    return {};
  return fail(ENOTCONN, "the view was unmounted before the command had exited");
}

Task<void> ViewMount::unmount() {
  co_await helpers_.run([number = number_] {
    for (const MountEntry& mount : std::views::reverse(read_mount_table()))
      if (mount.device == number && mount.type == kViewType && is_in_sight(mount))
        umount2(mount.directory.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH);
  });
  if (front_) {
    front_->connection().disconnect();
    co_await ended();
  }
  // It has nothing to write, and the device has kept any error.
  if (filesystem_) static_cast<void>(co_await filesystem_->unmount());
  filesystem_.reset();
  if (front_) front_->connection().finish();
  front_.reset();
}

}  // namespace corral
