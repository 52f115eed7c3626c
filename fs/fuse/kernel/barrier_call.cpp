#include "fs/fuse/kernel/barrier_call.h"

#include <array>
#include <cerrno>

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

namespace {
/// Like explicit times, a mode needs only the check of ownership, which sends no GETATTR (setattr_prepare() in
/// fs/attr.c). EVM permits the mode that the inode has already (evm_attr_change()).
int set_same_mode(int file) {
  constexpr long kFchmodat2 = 452;  // from Linux 6.6, on every architecture but Alpha and MIPS
  struct statx found{};
  if (statx(file, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_MODE, &found) != 0) return errno;
  return syscall(kFchmodat2, file, "", found.stx_mode & ALLPERMS, AT_EMPTY_PATH) == 0 ? 0 : errno;
}

int set_access_time(int file) {
  const std::array<timespec, 2> times{{{.tv_sec = 0, .tv_nsec = 0}, {.tv_sec = 0, .tv_nsec = UTIME_OMIT}}};
  return utimensat(file, "", times.data(), AT_EMPTY_PATH) == 0 ? 0 : errno;
}
}  // namespace

/// The trial at mount vouches only for utimensat(2). A chmod counts only with a reply of the server, which is never a
/// success.
int BarrierCall::make(int file) {
  if (uses_chmod_) {
    const int error = set_same_mode(file);
    if (error != 0 && error != ENOSYS && error != EPERM && error != EACCES) return error;
  }
  const int error = set_access_time(file);
  // A policy that denies the chmod would log each attempt.
  if (error == KernelControl::kBarrierReply) uses_chmod_ = false;
  return error;
}

}  // namespace corral
