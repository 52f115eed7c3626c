#include "fs/mount/host/dead_mount.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <system_error>
#include <thread>

#include <fcntl.h>
#include <fmt/format.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/disk/byte_lock.h"
#include "base/disk/device_users.h"
#include "base/disk/open_device.h"
#include "base/file_descriptor.h"
#include "base/fnv.h"
#include "base/path_prefix.h"
#include "fs/control/control_socket.h"
#include "fs/fuse/kernel/new_mount_api.h"
#include "fs/mount/host/utab_entry.h"

namespace corral {

namespace {
std::unexpected<Error> fail_call(std::string_view call) {
  return fail(errno, "{}: {}", call, strerror(errno));
}

Result<> result_of(int error) {
  if (error != 0) return fail(error, "{}", strerror(error));
  return {};
}

/// Serializes the mount.corral processes that pass the same subject, until the descriptor is closed.
Result<FileDescriptor> lock_subject(std::string_view subject) {
  mkdir(control_folder().c_str(), 0755);
  const std::string path = control_folder() + "/exchange.lock";
  FileDescriptor file(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
  const struct flock range = lock_on_bytes(F_WRLCK, fnv1a(subject) >> 2);
  if (!file || fcntl(file.get(), F_OFD_SETLKW, &range) != 0) return fail_call(path);
  return file;
}

std::optional<MountEntry> mount_with_id(std::uint64_t id) {
  const std::vector<MountEntry> table = read_mount_table();
  const auto found = std::ranges::find(table, id, &MountEntry::id);
  return found == table.end() ? std::nullopt : std::optional(*found);
}

/// The optional fields of the mount's line in mountinfo follow the mount point, in which spaces are escaped.
bool has_propagation(const MountEntry& mount, std::string_view field) {
  std::ifstream lines("/proc/self/mountinfo");
  for (std::string line; std::getline(lines, line);)
    if (line.starts_with(fmt::format("{} ", mount.id)))
      return line.substr(0, line.find(" - ")).contains(fmt::format(" {}", field));
  return false;
}

/// A detached bind mount of the directory that contains the mount point. Mounts in it propagate to the parent mount.
///
/// A parent that is not shared becomes a slave of the bind mount. It has its former propagation again when the bind
/// mount is gone (change_mnt_propagation() in fs/pnode.c).
Result<FileDescriptor> open_peer_of_parent(const MountEntry& old) {
  const std::optional<MountEntry> parent = mount_with_id(old.parent);
  if (!parent) return fail(ENOENT, "its parent mount is outside this chroot");
  if (parent->directory == old.directory || !is_in_sight(*parent))
    return fail(EBUSY, "it is mounted over another mount");
  TRY(const FileDescriptor lock, lock_subject("propagation"));
  if (has_propagation(*parent, "unbindable")) return fail(EINVAL, "its parent mount is unbindable");
  const bool is_shared = has_propagation(*parent, "shared:");
  const char* place = parent->directory.c_str();
  if (!is_shared && mount(nullptr, place, nullptr, MS_SHARED, nullptr) != 0) return fail_call("sharing its parent");
  const std::string above = std::filesystem::path(old.directory).parent_path();
  FileDescriptor peer(static_cast<int>(syscall(SYS_open_tree, AT_FDCWD, above.c_str(), kOpenTreeClone | O_CLOEXEC)));
  const int error = errno;
  if (!is_shared) mount(nullptr, place, nullptr, MS_SLAVE, nullptr);
  if (!peer) return fail(error, "open_tree: {}", strerror(error));
  return peer;
}

struct Attempt {
  int error = 0;  ///< what the call has returned
  /// Keeps the temporary mount namespace. Its release takes milliseconds, which must not delay the exchange.
  FileDescriptor mount_namespace{};
};

/// Moves this thread to a mount namespace of its own, in which the peer is attached. No other process can see or copy
/// the peer there, and a crash leaves nothing behind.
Result<Attempt> mount_in_peer(const FileDescriptor& peer, const std::string& directory, const MountCall& call) {
  constexpr const char* kNamespace = "/proc/thread-self/ns/mnt";
  const FileDescriptor home(open(kNamespace, O_RDONLY | O_CLOEXEC));
  if (!home || unshare(CLONE_NEWNS) != 0) return fail_call("unshare");
  Result<Attempt> attempt = Attempt{.mount_namespace = FileDescriptor(open(kNamespace, O_RDONLY | O_CLOEXEC))};
  if (mount(nullptr, directory.c_str(), nullptr, MS_PRIVATE, nullptr) == 0 &&
      syscall(SYS_move_mount, peer.get(), "", AT_FDCWD, directory.c_str(), kMoveMountFromDescriptor) == 0)
    attempt->error = call(directory / std::filesystem::path(directory).filename());
  else
    attempt = fail_call("move_mount");
  // The namespace has a copy of the dead mount, which holds the device. An exiting thread would release its reference
  // only after it has woken its joiner (do_exit() in kernel/exit.c).
  setns(home.get(), CLONE_NEWNS);
  return attempt;
}

/// Fails if the call could not be made.
Result<Attempt> mount_beneath(const MountEntry& old, const MountCall& call) {
  TRY(const FileDescriptor peer, open_peer_of_parent(old));
  Result<Attempt> attempt;
  try {
    std::thread([&] { attempt = mount_in_peer(peer, old.directory, call); }).join();
  } catch (const std::system_error& refusal) {
    return fail(refusal.code().value(), "starting a thread: {}", refusal.code().message());
  }
  return attempt;
}

Result<> detach_mount(const std::string& directory) {
  if (umount2(directory.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) != 0) return fail_call("detaching the dead mount");
  return {};
}

/// With no file open, the kernel aborts the connection (fuse_dev_release() in fs/fuse/dev.c).
int mount_cover(const std::string& source, const std::string& target) {
  const FileDescriptor channel(open("/dev/fuse", O_RDWR | O_CLOEXEC));
  if (!channel) return errno;
  const std::string options = fmt::format("fd={},rootmode=40000,user_id=0,group_id=0,allow_other", channel.get());
  return mount(source.c_str(), target.c_str(), kPlainMountType, 0, options.c_str()) == 0 ? 0 : errno;
}

/// A dry run. Fails with the reason if an exchange would show the directory.
Result<> check_gapless(const MountEntry& old) {
  TRY_VOID(mount_beneath(old, [](const std::string&) { return ECANCELED; }));
  return {};
}

void warn_of_gap(const MountEntry& old, const Error& reason, const Logger& log) {
  log.warning("{}: the directory beneath the dead mount shows for a moment: {}", old.directory, reason.describe());
}

/// The caller has locked the directory. If nothing can be mounted beneath the old mount, the directory shows between
/// two system calls, and `log` gets the reason.
Result<> exchange_mount(const MountEntry& old, const MountCall& call, const Logger* log) {
  const std::string volume = behind_loop_device(old.source);
  const Result<Attempt> attempt = mount_beneath(old, call);
  if (attempt) {
    TRY_VOID(result_of(attempt->error));
    const std::optional<MountEntry> now = mount_with_id(old.id);
    if (now && now->parent != old.parent && now->directory == old.directory) return detach_mount(old.directory);
    // If the dead mount was unmounted meanwhile, the new one has taken its place, and must not stay.
    const std::optional<MountEntry> top = top_mount_on(old.directory);
    if (top && top->is_corral() && top->parent == old.parent && top->device != old.device)
      TRY_VOID(detach_mount(old.directory));
    return fail(EAGAIN, "the dead mount or its parent has changed meanwhile");
  }
  if (log != nullptr) warn_of_gap(old, attempt.error(), *log);
  TRY_VOID(detach_mount(old.directory));
  const int direct = call(old.directory);
  if (direct != 0) mount_cover(volume, old.directory);
  return result_of(direct);
}

/// The cover does not name a loop device, which is about to be released: systemd would unmount the cover with it.
Result<> exchange_for_cover(const MountEntry& old, const Logger& log) {
  if (old.type == kPlainMountType) {
    // It holds no device, so it can stay, and systemd does not take a change for a finished start.
    if (const Result<> gapless = check_gapless(old); !gapless) warn_of_gap(old, gapless.error(), log);
    return {};
  }
  const std::string volume = behind_loop_device(old.source);
  UtabEntry::copy(old.source, old.directory, volume);
  TRY_VOID(exchange_mount(old, std::bind_front(mount_cover, volume), &log));
  if (volume != old.source) UtabEntry::erase(old.source, old.directory);
  return {};
}

/// An automount point mounts the volume on demand, so it shows no directory either.
bool hides_directory(const std::optional<MountEntry>& mount, const std::string& directory) {
  return mount && mount->directory == directory && (mount->is_corral() || mount->type == "autofs");
}

/// A bind mount holds the dead mount's device too.
void cover_binds_of(const MountEntry& dead, const Logger& log) {
  for (const MountEntry& bind : read_mount_table()) {
    if (bind.device != dead.device || bind.directory == dead.directory || !bind.is_corral() || !is_in_sight(bind) ||
        !is_dead(bind))
      continue;
    const Result<> covered = cover_mount(bind, log);
    log.warning("{}: this bind mount of the dead mount {}", bind.directory,
                covered ? "gives errors until you bind the volume there again"
                        : "cannot be replaced: " + covered.error().describe());
  }
}

void warn_of_mounts_on(const MountEntry& dead, const Logger& log) {
  for (const MountEntry& mount : read_mount_table())
    if (mount.parent == dead.id)
      log.warning("{}: this mount goes with the dead one; mount it again before its applications start",
                  mount.directory);
}

Result<> cover_all(const std::string& directory, const Logger& log) {
  TRY(const FileDescriptor lock, lock_subject(directory));
  while (const std::optional<MountEntry> dead = dead_mount_on(directory)) {
    if (!hides_directory(mount_with_id(dead->parent), directory)) return exchange_for_cover(*dead, log);
    TRY_VOID(detach_mount(directory));
  }
  return {};
}
}  // namespace

Result<struct statx> stat_mount_point(const std::string& path) {
  struct statx status{};
  if (statx(AT_FDCWD, path.c_str(), AT_STATX_DONT_SYNC | AT_NO_AUTOMOUNT, STATX_TYPE | STATX_MNT_ID, &status) != 0)
    return fail_call(path);
  return status;
}

bool is_in_sight(const MountEntry& mount) {
  const Result<struct statx> status = stat_mount_point(mount.directory);
  return status && ((status->stx_mask & STATX_MNT_ID) == 0 || status->stx_mnt_id == mount.id);
}

bool is_dead(const MountEntry& mount) {
  struct statfs status{};
  return statfs(mount.directory.c_str(), &status) != 0 && is_disconnected(errno);
}

/// Root's real mounts all have this option, and an ordinary user's have another user_id.
bool is_cover(const MountEntry& mount) {
  return mount.type == kPlainMountType && mount.options.contains(",user_id=0,") &&
         !mount.options.contains("default_permissions");
}

bool is_mount_of_volume(const MountEntry& mount, const std::string& device) {
  const std::string source = absolute_device_name(mount.source).value_or(mount.source);
  return mount.is_corral() && behind_loop_device(source) == behind_loop_device(device);
}

/// Another mount.corral may exchange the dead mount meanwhile. The table would then name only one that is out of sight.
std::optional<MountEntry> dead_mount_on(const std::string& directory) {
  const auto id_in_sight = [&directory] {
    const Result<struct statx> status = stat_mount_point(directory);
    return status ? status->stx_mnt_id : 0;
  };
  for (;;) {
    const std::uint64_t before = id_in_sight();
    for (const MountEntry& mount : read_mount_table())
      if (mount.directory == directory && mount.is_corral() && is_in_sight(mount) && is_dead(mount)) return mount;
    if (id_in_sight() == before) return std::nullopt;
  }
}

Result<bool> cover_dead_mounts(const std::string& directory, const std::string& device, const Logger& log) {
  if (const std::optional<MountEntry> old = geteuid() == 0 ? dead_mount_on(directory) : std::nullopt) {
    warn_of_mounts_on(*old, log);
    if (const Result<> covered = cover_all(directory, log); !covered)
      return std::unexpected(covered.error().within(directory + ": replacing the dead mount"));
    if (struct stat status{}; stat(device.c_str(), &status) == 0 && is_mount_of(*old, status.st_rdev))
      cover_binds_of(*old, log);
    return true;
  }
  const std::vector<MountEntry> table = read_mount_table();
  const auto dead = std::find_if(table.rbegin(), table.rend(), [&](const MountEntry& mount) {
    return is_at_or_below(directory, mount.directory) && is_dead(mount);
  });
  if (dead == table.rend()) return false;
  return fail(ENOTCONN, "{}: the process of the mount on {} has exited: unmount that first (umount -l {})", directory,
              dead->directory, dead->directory);
}

Result<> cover_mount(const MountEntry& mount, const Logger& log) {
  TRY(const FileDescriptor lock, lock_subject(mount.directory));
  if (!is_in_sight(mount)) return fail(EBUSY, "{}: something else is mounted there", mount.directory);
  return exchange_for_cover(mount, log);
}

Result<> cover_unattended(const MountEntry& dead, const Logger& log) {
  for (const MountEntry& mount : read_mount_table())
    if (mount.parent == dead.id)
      return fail(EBUSY, "that would detach the mount on {}, and leave its mount point empty; mount both again",
                  mount.directory);
  const std::optional<MountEntry> parent = mount_with_id(dead.parent);
  const bool is_automounted = hides_directory(parent, dead.directory) && !parent->is_corral();
  if (const Result<> gapless = is_automounted ? Result<>() : check_gapless(dead); !gapless)
    return fail(gapless.error().code(), "the directory beneath would show for a moment: {}; mount the volume again",
                gapless.error().describe());
  TRY_VOID(cover_all(dead.directory, log));
  cover_binds_of(dead, log);
  return {};
}

Result<> mount_in_place(const std::string& directory, const MountCall& call, bool only_replaces) {
  const auto mount_directly = [&]() -> Result<> {
    if (only_replaces) return fail(ECANCELED, "the dead mount has been unmounted or replaced");
    return result_of(call(directory));
  };
  if (!dead_mount_on(directory)) return mount_directly();
  TRY(const FileDescriptor lock, lock_subject(directory));
  const std::optional<MountEntry> dead = dead_mount_on(directory);
  if (!dead) return mount_directly();
  // cover_dead_mounts() has warned already.
  return exchange_mount(*dead, call, nullptr);
}

}  // namespace corral
