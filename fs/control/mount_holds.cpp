#include "fs/control/mount_holds.h"

#include <cerrno>
#include <cstring>
#include <filesystem>

#include <fcntl.h>
#include <sys/sysmacros.h>

#include "base/file_descriptor.h"
#include "base/first_line.h"
#include "fs/control/control_socket.h"

namespace corral {

namespace {
std::string hold_path(dev_t mount, MountHold hold) {
  return fmt::format("{}/holds/{}:{}.{}", control_folder(), major(mount), minor(mount),
                     hold == MountHold::rejoin ? "rejoin" : "binds");
}
}  // namespace

Result<> place_hold(dev_t mount, MountHold hold, const std::string& reason) {
  const std::string path = hold_path(mount, hold);
  std::error_code ignored;  // the open reports any error
  std::filesystem::create_directories(std::filesystem::path(path).parent_path(), ignored);
  const FileDescriptor file(open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600));
  if (!file && errno == EEXIST) return {};
  if (!file) return fail(errno, "creating {}: {}", path, std::strerror(errno));
  // An empty file holds the mount too, so a full /run is no error.
  const std::string line = reason + "\n";
  [[maybe_unused]] const ssize_t written = write(file.get(), line.data(), line.size());
  return {};
}

Result<> release_hold(dev_t mount, MountHold hold) {
  const std::string path = hold_path(mount, hold);
  if (unlink(path.c_str()) != 0 && errno != ENOENT) return fail(errno, "removing {}: {}", path, std::strerror(errno));
  return {};
}

std::optional<std::string> read_hold(dev_t mount, MountHold hold) {
  const std::string path = hold_path(mount, hold);
  const std::string reason = first_line(path);
  if (access(path.c_str(), F_OK) != 0 && (errno == ENOENT || errno == ENOTDIR)) return std::nullopt;
  return reason.empty() ? path : reason;
}

}  // namespace corral
