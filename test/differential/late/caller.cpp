#include "test/differential/late/caller.h"

#include <cstring>
#include <thread>
#include <utility>

#include <fcntl.h>
#include <liburing.h>
#include <linux/aio_abi.h>
#include <linux/capability.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

namespace differential::late {
namespace {

int64_t fail_as(int64_t code) {
  errno = static_cast<int>(code);
  return -1;
}

/// A batch has one result. A short request counts as interrupted, which is an error unless a signal was sent.
int64_t result_of_batch(const Request& request, std::span<const int64_t> results) {
  for (const int64_t result : results) {
    if (result != static_cast<int64_t>(request.length)) return fail_as(result < 0 ? -result : EINTR);
  }
  return static_cast<int64_t>(request.length * request.parts);
}

/// A close may come before the writes have reached the filesystem, and the exit then tells it nothing.
[[noreturn]] void abandon(int fd, const Request& request) {
  if (request.number % 2 == 0) close(fd);
  _exit(0);
}

int64_t write_by_aio(int fd, const Request& request) {
  // Destroying a context takes an RCU grace period, so it lasts until the process exits.
  static aio_context_t context = 0;
  if (context == 0 && syscall(SYS_io_setup, 32, &context) != 0) return -1;
  const AlignedBytes bytes(request.length, request.number);
  for (uint64_t part = 0; part < request.parts; ++part) {
    iocb block = {};
    block.aio_lio_opcode = IOCB_CMD_PWRITE;
    block.aio_fildes = fd;
    block.aio_buf = reinterpret_cast<uintptr_t>(bytes.data());
    block.aio_nbytes = request.length;
    block.aio_offset = static_cast<int64_t>(request.offset + part * request.length);
    iocb* blocks[] = {&block};
    if (syscall(SYS_io_submit, context, 1, blocks) != 1) return -1;
  }
  if (request.abandons) abandon(fd, request);
  std::vector<int64_t> results;
  while (results.size() < request.parts) {
    io_event event = {};
    const int64_t count = syscall(SYS_io_getevents, context, 1, 1, &event, nullptr);
    if (count < 0 && errno != EINTR) return -1;
    if (count == 1) results.push_back(event.res);
  }
  return result_of_batch(request, results);
}

int64_t write_by_uring(int fd, const Request& request) {
  static io_uring ring = {};
  if (ring.sq.sqes == nullptr) {
    if (const int result = io_uring_queue_init(32, &ring, 0); result < 0) return fail_as(-result);
  }
  const AlignedBytes bytes(request.length, request.number);
  for (uint64_t part = 0; part < request.parts; ++part) {
    io_uring_prep_write(io_uring_get_sqe(&ring), fd, bytes.data(), static_cast<unsigned>(request.length),
                        request.offset + part * request.length);
  }
  if (const int result = io_uring_submit(&ring); result < 0) return fail_as(-result);
  if (request.abandons) abandon(fd, request);
  std::vector<int64_t> results;
  while (results.size() < request.parts) {
    io_uring_cqe* completion = nullptr;
    const int result = io_uring_wait_cqe(&ring, &completion);
    if (result == -EINTR) continue;
    if (result < 0) return fail_as(-result);
    // A pending signal can keep the kernel from starting a worker (io_should_retry_thread() in io_uring/io-wq.c).
    results.push_back(completion->res == -ECANCELED ? -EINTR : completion->res);
    io_uring_cqe_seen(&ring, completion);
  }
  return result_of_batch(request, results);
}

}  // namespace

AlignedBytes::AlignedBytes(size_t size, uint8_t byte)
    : data_(static_cast<uint8_t*>(operator new(size, std::align_val_t{kPage}))) {
  std::memset(data_, byte, size);
}

AlignedBytes::~AlignedBytes() {
  operator delete(data_, std::align_val_t{kPage});
}

Caller::~Caller() {
  if (file_ >= 0) close_file();
  if (source_ >= 0) close(source_);
}

Response Caller::perform(const Request& request) {
  Response response = {};
  response.result = use_descriptor(request, response);
  if (response.result < 0) response.result = -errno;
  return response;
}

void Caller::begin_change(const Request& request) const {
  const bool by_path = request.action == Action::open || request.action == Action::truncate;
  const std::string target = by_path ? path(request.path) : "/proc/self/fd/" + std::to_string(file_);
  const timespec times[] = {{0, UTIME_OMIT}, {0, UTIME_NOW}};
  utimensat(AT_FDCWD, target.c_str(), times, 0);
  removexattr(target.c_str(), kCapabilityAttribute);
}

void Caller::touch() const {
  const timespec times[] = {{0, UTIME_NOW}, {0, UTIME_OMIT}};
  futimens(file_, times);
}

uint64_t Caller::size() const {
  struct stat status = {};
  fstat(file_, &status);
  return status.st_size;
}

int64_t Caller::use_descriptor(const Request& request, Response& response) {
  auto offset = static_cast<off_t>(request.offset), source_offset = static_cast<off_t>(request.source_offset);
  const auto length = static_cast<off_t>(request.length);
  switch (request.action) {
    case Action::open:
    case Action::open_source:
      return open_file(request, response);
    case Action::close:
      return close_file();
    case Action::exit:
      _exit(0);
    case Action::write:
      return write(request, response);
    case Action::aio:
      return write_by_aio(file_, request);
    case Action::uring:
      return write_by_uring(file_, request);
    case Action::store:
      return store(request, response);
    case Action::copy:
      return copy_file_range(source_, &source_offset, file_, &offset, request.length, 0);
    case Action::allocate:
    case Action::punch:
    case Action::zero_range:
      return fallocate(file_, request.flags, offset, length);
    case Action::ftruncate:
      return ftruncate(file_, offset);
    case Action::fsync:
      return fsync(file_);
    case Action::read:
      return read(request, response);
    case Action::readahead:
      // Cached pages would need no READ. The new READs are still in flight when this returns.
      posix_fadvise(file_, offset, length, POSIX_FADV_DONTNEED);
      errno = posix_fadvise(file_, offset, length, POSIX_FADV_WILLNEED);
      return errno == 0 ? 0 : -1;
    case Action::lock:
    case Action::unlock:
      return set_lock(request);
    case Action::keep_syncing:
    case Action::keep_rewriting:
    case Action::keep_reading:
      return keep_busy(request);
    default:
      return use_path(request, response);
  }
}

int64_t Caller::use_path(const Request& request, Response& response) const {
  const std::string name = path(request.path), new_name = path(request.new_path);
  switch (request.action) {
    case Action::truncate:
      return truncate(name.c_str(), static_cast<off_t>(request.offset));
    case Action::unlink:
      return unlink(name.c_str());
    case Action::rename:
      return renameat2(AT_FDCWD, name.c_str(), AT_FDCWD, new_name.c_str(), request.flags);
    case Action::link:
      return link(name.c_str(), new_name.c_str());
    case Action::symlink:
      return symlink(kPaths.at(request.path), new_name.c_str());
    case Action::mkdir:
      return mkdir(name.c_str(), 0777);
    case Action::rmdir:
      return rmdir(name.c_str());
    case Action::chmod:
      return chmod(name.c_str(), request.mode);
    case Action::utimens: {
      const timespec times[] = {{1000 + request.number, 0}, {2000 + request.number, 0}};
      return utimensat(AT_FDCWD, name.c_str(), times, 0);
    }
    case Action::xattr:
      return setxattr(name.c_str(), kUserAttribute, &request.number, 1, 0);
    case Action::capability: {
      const vfs_cap_data data = {VFS_CAP_REVISION_2, {{request.number, 0}, {0, 0}}};
      return setxattr(name.c_str(), kCapabilityAttribute, &data, sizeof data, 0);
    }
    default: {
      struct stat status = {};
      if (lstat(name.c_str(), &status) != 0) return -1;
      if (S_ISREG(status.st_mode)) response.eof = status.st_size;
      return status.st_mode;
    }
  }
}

int64_t Caller::open_file(const Request& request, Response& response) {
  const int fd = open(path(request.path).c_str(), request.flags | O_NOFOLLOW, request.mode);
  // A whiteout is a device, and its errno depends on the mount option nodev.
  if (fd < 0) return fail_as(errno == ENXIO ? EACCES : errno);
  // A GETATTR would refresh what the kernel has cached, and so hide faults.
  struct statx status = {};
  if (statx(fd, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_TYPE | STATX_INO, &status) != 0) return -1;
  if (!S_ISREG(status.stx_mode)) {
    close(fd);
    return fail_as(EISDIR);
  }
  response.inode = status.stx_ino;
  (request.action == Action::open ? file_ : source_) = fd;
  return 0;
}

int64_t Caller::close_file() {
  unmap();
  return close(std::exchange(file_, -1));
}

void Caller::unmap() {
  if (!mapping_.empty()) munmap(mapping_.data(), mapping_.size());
  mapping_ = {};
}

int64_t Caller::write(const Request& request, Response& response) const {
  const AlignedBytes bytes(request.length, request.number);
  if ((request.flags & O_APPEND) == 0) {
    return pwrite(file_, bytes.data(), request.length, static_cast<off_t>(request.offset));
  }
  const ssize_t count = ::write(file_, bytes.data(), request.length);
  if (count > 0) response.eof = lseek(file_, 0, SEEK_CUR) - count;
  return count;
}

/// The pages stay mapped and dirty until the next store or the close.
int64_t Caller::store(const Request& request, Response& response) {
  unmap();
  struct stat status = {};
  if (fstat(file_, &status) != 0) return -1;
  response.eof = status.st_size;
  // docs/guide/consistency.md forbids a write that extends a file whose last, partial page is dirty.
  const uint64_t end = std::min(request.offset + request.length, response.eof / kPage * kPage);
  if (end <= request.offset) return 0;
  void* memory = mmap(nullptr, end, PROT_READ | PROT_WRITE, MAP_SHARED, file_, 0);
  if (memory == MAP_FAILED) return -1;
  mapping_ = {static_cast<uint8_t*>(memory), end};
  // Unlike memset, this leaves a prefix if the process is killed.
  for (volatile uint8_t& byte : mapping_.subspan(request.offset)) {
    byte = request.number;
  }
  return static_cast<int64_t>(end - request.offset);
}

int64_t Caller::read(const Request& request, Response& response) const {
  const AlignedBytes bytes(request.length);
  const ssize_t count = pread(file_, bytes.data(), request.length, static_cast<off_t>(request.offset));
  if (count < 0) return -1;
  std::vector<ByteRun> runs;
  append_runs(runs, request.offset, {bytes.data(), static_cast<size_t>(count)});
  response.run_count = std::min(runs.size(), response.runs.size());
  std::copy_n(runs.begin(), response.run_count, response.runs.begin());
  return count;
}

int64_t Caller::set_lock(const Request& request) const {
  const bool unlocks = request.action == Action::unlock;
  if (request.lock_type == LockType::flock) {
    return flock(file_, unlocks ? LOCK_UN : (request.exclusive ? LOCK_EX : LOCK_SH) | (request.waits ? 0 : LOCK_NB));
  }
  struct flock range = {};
  range.l_type = static_cast<int16_t>(unlocks ? F_UNLCK : request.exclusive ? F_WRLCK : F_RDLCK);
  if (request.lock_type == LockType::ofd) return fcntl(file_, request.waits ? F_OFD_SETLKW : F_OFD_SETLK, &range);
  return fcntl(file_, request.waits ? F_SETLKW : F_SETLK, &range);
}

/// Each step of a copy may have to win the source back from this job, so it rests before that could look like a hang.
int64_t Caller::keep_busy(const Request& request) const {
  const auto end = std::chrono::steady_clock::now() + std::chrono::seconds(5);
  for (uint8_t byte = source_byte(request.path);; std::this_thread::sleep_for(std::chrono::milliseconds(1))) {
    while (std::chrono::steady_clock::now() > end) {
      pause();
    }
    const int64_t result = request.action == Action::keep_syncing     ? fsync(file_)
                           : request.action == Action::keep_rewriting ? pwrite(file_, &byte, 1, 0)
                                                                      : pread(file_, &byte, 1, 0);
    if (result < 0) return -1;
  }
}

}  // namespace differential::late
