#include "fuse/kernel_view.h"

#include <array>
#include <cstdlib>
#include <cstring>
#include <limits>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/stat.h>

#include "base/file_descriptor.h"
#include "base/first_line.h"
#include "base/process_state.h"
#include "fuse/caller_syscall.h"

namespace corral {

namespace {

class MountedFile final : public KernelView::File {
 public:
  explicit MountedFile(FileDescriptor file) : file_(std::move(file)) {}
  /// A change of the access time, which the front does not make. The kernel asks for it under the inode's lock, which
  /// write(2) takes, too, and keeps that until it has taken the answer's size in and cleared the pages behind it
  /// (vfs_utimes(), fuse_do_setattr()). Where that is forbidden, by a mount that is read-only, no process writes.
  void refresh() const override {
    const std::array<timespec, 2> times{{{.tv_sec = 0, .tv_nsec = UTIME_NOW}, {.tv_sec = 0, .tv_nsec = UTIME_OMIT}}};
    if (utimensat(file_.get(), "", times.data(), AT_EMPTY_PATH) != 0 && errno == EROFS) look(AT_STATX_FORCE_SYNC);
  }
  std::uint64_t size() const override { return look(AT_STATX_DONT_SYNC); }

 private:
  std::uint64_t look(int how) const {
    struct statx found{};
    const bool seen = statx(file_.get(), "", AT_EMPTY_PATH | how, STATX_SIZE, &found) == 0;
    return seen ? found.stx_size : std::numeric_limits<std::uint64_t>::max();
  }
  FileDescriptor file_;
};

/// As fuse_encode_fh() of fs/fuse/inode.c makes it, from Linux 2.6 on.
constexpr int kHandleType = 0x81;
struct HandleBytes {
  std::uint32_t node_high;
  std::uint32_t node_low;
  std::uint32_t generation;
};

}  // namespace

bool is_refresh(const fuse_setattr_in& in, std::uint32_t thread) {
  return in.valid == (FATTR_ATIME | FATTR_ATIME_NOW) && is_of_this_process(thread);
}

std::unique_ptr<KernelView::File> MountView::find(std::uint64_t node, std::uint32_t generation) const {
  // O_PATH does not do for open_by_handle_at(2).
  const FileDescriptor directory(open(directory_.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!directory) return nullptr;
  const HandleBytes bytes{.node_high = static_cast<std::uint32_t>(node >> 32),
                          .node_low = static_cast<std::uint32_t>(node),
                          .generation = generation};
  alignas(file_handle) std::array<char, sizeof(file_handle) + sizeof(bytes)> memory{};
  auto* handle = reinterpret_cast<file_handle*>(memory.data());
  handle->handle_bytes = sizeof(bytes);
  handle->handle_type = kHandleType;
  std::memcpy(memory.data() + sizeof(file_handle), &bytes, sizeof(bytes));
  FileDescriptor file(open_by_handle_at(directory.get(), handle, O_PATH | O_CLOEXEC));
  if (!file) return nullptr;
  return std::make_unique<MountedFile>(std::move(file));
}

std::optional<bool> MountView::appends(std::uint32_t thread) const {
  return writes_to_end(thread);
}

/// No signal ends the wait for a page's lock (folio_lock() in mm/filemap.c), and little else in a drop waits at all.
bool MountView::waits_for_page(std::uint32_t thread) const {
  const std::vector<std::string> stat = process_stat(std::to_string(thread));
  return !stat.empty() && stat[process_field::kState] == "D";
}

/// The first number in schedstat is nanoseconds (proc_pid_schedstat() in fs/proc/base.c), where the kernel counts them.
std::optional<Duration> MountView::run_time_if_ready(std::uint32_t thread) const {
  const std::vector<std::string> stat = process_stat(std::to_string(thread));
  if (stat.empty() || stat[process_field::kState] != "R") return std::nullopt;
  const long long nanoseconds =
      std::strtoll(first_line(fmt::format("/proc/{}/schedstat", thread)).c_str(), nullptr, 10);
  return nanoseconds > 0 ? std::optional<Duration>(std::chrono::nanoseconds(nanoseconds)) : std::nullopt;
}

}  // namespace corral
