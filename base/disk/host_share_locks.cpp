#include "base/disk/host_share_locks.h"

#include <cstring>

#include <fcntl.h>
#include <linux/mount.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/disk/byte_lock.h"

namespace corral {

namespace {
/// Reservation keys are never 0 and have their top bit clear (fence/fencing.h).
constexpr std::uint64_t kEntrance = 0;
}  // namespace

Result<int> HostShareLocks::file() {
  if (!file_) {
    TRY(file_, open_());
  }
  return file_.get();
}

Result<bool> HostShareLocks::enter() {
  TRY(const int descriptor, file());
  struct flock lock = lock_on_bytes(F_WRLCK, kEntrance);
  if (fcntl(descriptor, F_OFD_SETLK, &lock) == 0) return true;
  if (errno == EAGAIN || errno == EACCES) return false;
  return fail_device(errno, "cannot lock the disk's device node: {}", std::strerror(errno));
}

void HostShareLocks::leave() {
  struct flock lock = lock_on_bytes(F_UNLCK, kEntrance);
  if (file_) fcntl(file_.get(), F_OFD_SETLK, &lock);
}

Result<ReservationKey> HostShareLocks::key_of_others() {
  TRY(const int descriptor, file());
  struct flock lock = lock_on_bytes(F_WRLCK, kEntrance + 1, 0);
  if (fcntl(descriptor, F_OFD_GETLK, &lock) != 0)
    return fail_device(errno, "cannot query the locks of the disk's device node: {}", std::strerror(errno));
  return lock.l_type == F_UNLCK ? ReservationKey() : ReservationKey(static_cast<std::uint64_t>(lock.l_start));
}

Result<> HostShareLocks::write_under(ReservationKey key) {
  if (key == key_) return {};
  TRY(const int descriptor, file());
  if (key) {
    struct flock lock = lock_on_bytes(F_RDLCK, key.value);
    if (fcntl(descriptor, F_OFD_SETLK, &lock) != 0)
      return fail_device(errno, "cannot lock the disk's device node: {}", std::strerror(errno));
  }
  if (key_) {
    struct flock lock = lock_on_bytes(F_UNLCK, key_.value);
    fcntl(descriptor, F_OFD_SETLK, &lock);
  }
  key_ = key;
  return {};
}

Result<FileDescriptor> open_in_devtmpfs(const std::string& name) {
  const auto failed = [&name](const char* what) {
    return fail(errno, "{}: {} devtmpfs, by which mounts of this host agree on its key there: {}", name, what,
                std::strerror(errno));
  };
  const FileDescriptor context(static_cast<int>(syscall(SYS_fsopen, "devtmpfs", FSOPEN_CLOEXEC)));
  if (!context || syscall(SYS_fsconfig, context.get(), FSCONFIG_CMD_CREATE, nullptr, nullptr, 0) != 0)
    return failed("cannot open");
  const FileDescriptor mount(static_cast<int>(syscall(SYS_fsmount, context.get(), FSMOUNT_CLOEXEC, 0)));
  if (!mount) return failed("cannot mount");
  FileDescriptor file(openat(mount.get(), name.c_str(), O_RDWR | O_CLOEXEC));
  if (!file) return failed("cannot open it in");
  return file;
}

}  // namespace corral
