#include "base/disk/return_lock.h"

#include <atomic>
#include <cerrno>
#include <cstring>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/disk/byte_lock.h"
#include "base/disk/open_device.h"
#include "base/fnv.h"

namespace corral {

namespace {
constexpr const char* kReturnLockFile = "/run/corral/return.lock";

/// A returning mount opens its device as every tool does, and must not wait for itself.
std::atomic<bool> is_returning_mount = false;

FileDescriptor open_return_lock() {
  if (geteuid() != 0) return FileDescriptor();
  mkdir("/run/corral", 0755);
  return FileDescriptor(open(kReturnLockFile, O_RDWR | O_CREAT | O_CLOEXEC, 0600));
}

/// Each device has one byte of the file.
bool lock_byte_of(const std::string& device, const FileDescriptor& file, int command, short type) {
  struct flock range = lock_on_bytes(type, fnv1a(absolute_device_name(device).value_or(device)) >> 2);
  return TEMP_FAILURE_RETRY(fcntl(file.get(), command, &range)) == 0;
}
}  // namespace

ReturnLock ReturnLock::hold_off(const std::string& device) {
  ReturnLock lock;
  if (!is_returning_mount) lock.file_ = open_return_lock();
  if (lock.file_) lock_byte_of(device, lock.file_, F_OFD_SETLKW, F_RDLCK);
  return lock;
}

Result<ReturnLock> ReturnLock::try_exclusive(const std::string& device) {
  FileDescriptor file = open_return_lock();
  if (!file || !lock_byte_of(device, file, F_OFD_SETLK, F_WRLCK))
    return fail(errno, "{}: {}", kReturnLockFile, std::strerror(errno));
  return adopt(std::move(file));
}

ReturnLock ReturnLock::adopt(FileDescriptor file) {
  is_returning_mount = true;
  ReturnLock lock;
  lock.file_ = std::move(file);
  return lock;
}

void ReturnLock::release() {
  struct flock all = lock_on_bytes(F_UNLCK, 0, 0);
  if (file_) fcntl(file_.get(), F_OFD_SETLK, &all);
  file_ = FileDescriptor();
}

}  // namespace corral
