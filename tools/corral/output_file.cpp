#include "tools/corral/output_file.h"

#include <cstring>

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/async/event_loop.h"
#include "dlm/cluster/access/volume_gate.h"

namespace corral {

namespace {
/// Whether the path still leads to the open file.
bool is_at(const std::string& path, int descriptor) {
  struct stat named{};
  struct stat opened{};
  return stat(path.c_str(), &named) == 0 && fstat(descriptor, &opened) == 0 && named.st_dev == opened.st_dev &&
         named.st_ino == opened.st_ino;
}

/// A file that is replaced is lost as if it were formatted. Most are no volume, which the gate lets pass.
Result<> check_replaceable(const std::string& path) {
  if (access(path.c_str(), F_OK) != 0) return {};
  EventLoop loop;
  const auto present = loop.run_until_done(cluster::open_volume(loop, path, cluster::Purpose::format));
  if (present) loop.run_until_done(present->device->close());
  const int refused = present ? 0 : present.error().code();
  if (refused == EBUSY || refused == EPROTONOSUPPORT) return std::unexpected(present.error());
  return {};
}
}  // namespace

Result<OutputFile> OutputFile::create(const std::string& name) {
  if (name == "-") return OutputFile("standard output", "", FileDescriptor(), true);
  // Giving the file its name takes that from what has it: no device is to be lost that way.
  struct stat present{};
  if (stat(name.c_str(), &present) == 0 && !S_ISREG(present.st_mode))
    return fail(EINVAL, "{}: exists and is not a regular file; use - for standard output", name);
  TRY_VOID(check_replaceable(name));
  const std::string path = name + ".partial";
  // Asked before the lock is taken, which the gate would take for a user's.
  const Result<> partial_is_unused = check_replaceable(path);
  // Truncated only once it is locked: another process may be writing it.
  FileDescriptor file(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
  if (!file) return fail(errno, "{}: {}", path, std::strerror(errno));
  // It may have got its name between opening and locking: then it is whole, and not ours to truncate.
  if (flock(file.get(), LOCK_EX | LOCK_NB) != 0 || !is_at(path, file.get()))
    return fail(EBUSY, "{}: another process is writing it", path);
  TRY_VOID(partial_is_unused);
  if (ftruncate(file.get(), 0) != 0) return fail(errno, "{}: {}", path, std::strerror(errno));
  // A volume's names are private: the file is its owner's, unless the caller opens it to others.
  return OutputFile(name, path, std::move(file), false);
}

OutputFile::~OutputFile() {
  if (file_ && !path_.empty()) unlink(path_.c_str());
}

Result<> OutputFile::write(std::span<const std::byte> bytes) {
  while (!bytes.empty()) {
    const ssize_t count = ::write(descriptor(), bytes.data(), bytes.size());
    if (count < 0 && errno == EINTR) continue;
    if (count < 0) return fail(errno, "{}: {}", name_, std::strerror(errno));
    bytes = bytes.subspan(static_cast<std::size_t>(count));
  }
  return {};
}

Result<> OutputFile::finish() {
  if (standard_output_) return {};
  if (fsync(file_.get()) != 0) return fail(errno, "{}: {}", name_, std::strerror(errno));
  // Writing may have taken long enough for a node to mount what has the name.
  TRY_VOID(check_replaceable(name_));
  if (rename(path_.c_str(), name_.c_str()) != 0) return fail(errno, "{}: {}", name_, std::strerror(errno));
  path_.clear();
  return {};
}

}  // namespace corral
