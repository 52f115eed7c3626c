#include "fs/mount/host/device_alias.h"

#include <cerrno>
#include <cstring>
#include <filesystem>
#include <system_error>
#include <thread>

#include <fcntl.h>
#include <sched.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fs/fuse/kernel/new_mount_api.h"

namespace corral {

Result<DeviceAlias> DeviceAlias::make(const std::string& device, const std::string& name) {
  struct stat status{};
  if (stat(device.c_str(), &status) != 0) return fail(errno, "{}: {}", device, strerror(errno));
  FileDescriptor root = mount_detached("tmpfs");
  if (!root) return fail(errno, "mounting a tmpfs: {}", strerror(errno));

  const std::filesystem::path node = std::filesystem::path(name).lexically_normal().relative_path();
  std::filesystem::path directory;
  // mknodat(2) reports a failure.
  for (const std::filesystem::path& part : node.parent_path())
    mkdirat(root.get(), (directory /= part).c_str(), 0700);
  if (mknodat(root.get(), node.c_str(), S_IFBLK | 0600, status.st_rdev) != 0)
    return fail(errno, "mknod: {}", strerror(errno));

  DeviceAlias alias(std::move(root), name);
  const auto try_open = [&name](const std::string&) {
    const FileDescriptor opened(open(name.c_str(), O_RDONLY | O_CLOEXEC));
    return opened ? 0 : errno;
  };
  if (const int error = alias.mount("/", try_open); error != 0) return fail(error, "chroot: {}", strerror(error));
  return alias;
}

/// The working directory stays outside the new root, and so names the target.
int DeviceAlias::mount(const std::string& target, const MountCall& call) const {
  const FileDescriptor place(open(target.c_str(), O_PATH | O_CLOEXEC));
  if (!place) return errno;
  int error = 0;
  const auto enter_and_call = [&] {
    const bool entered =
        unshare(CLONE_FS) == 0 && fchdir(root_.get()) == 0 && chroot(".") == 0 && fchdir(place.get()) == 0;
    error = entered ? call(".") : errno;
    // An exiting thread releases its working directory only after it has woken its joiner.
    [[maybe_unused]] const int left = entered ? chdir("/") : 0;
  };
  try {
    std::thread(enter_and_call).join();
  } catch (const std::system_error& refusal) {
    return refusal.code().value();
  }
  return error;
}

}  // namespace corral
