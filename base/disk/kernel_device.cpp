#include "base/disk/kernel_device.h"

#include <algorithm>
#include <atomic>
#include <chrono>
#include <climits>
#include <cstring>
#include <thread>
#include <utility>
#include <vector>

#include <fcntl.h>
#include <linux/falloc.h>
#include <linux/fs.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/disk/block_geometry.h"
#include "base/disk/device_users.h"
#include "base/disk/dm/underlying_disks.h"
#include "base/disk/io/io_threads.h"
#include "base/disk/io/ring.h"
#include "base/disk/io/ring_threads.h"
#include "base/disk/kernel_reservations.h"
#include "base/disk/scsi/tgt.h"
#include "base/disk/transfer_check.h"
#include "base/first_line.h"
#include "base/memory/aligned_buffer.h"

namespace corral {

namespace {
/// One request to the kernel: large enough to keep any device streaming, small enough that others get their turn.
constexpr std::uint64_t kMostTransferBytes = 4 << 20;
constexpr std::size_t kMostVectors = IOV_MAX;
/// With fewer requests in flight the loop's thread has time for all, and waking another would only delay them.
constexpr std::uint64_t kLeastForThreads = 4;

/// Where in a list of spans a transfer stands.
template <class Span>
class SpanCursor {
 public:
  explicit SpanCursor(std::span<const Span> spans) : spans_(spans) {}

  /// The memory of the next request to the kernel.
  void fill(std::vector<iovec>& vectors) const {
    vectors.clear();
    std::uint64_t room = kMostTransferBytes;
    std::size_t within = within_;
    for (std::size_t i = index_; i < spans_.size() && vectors.size() < kMostVectors && room > 0; ++i) {
      std::size_t part = std::min<std::size_t>(spans_[i].size() - within, room);
      // The kernel's type serves both directions.
      auto* memory = const_cast<std::byte*>(spans_[i].data() + within);
      if (part > 0) vectors.push_back({memory, part});
      room -= part;
      within = 0;
    }
  }
  void advance(std::uint64_t bytes) {
    while (bytes > 0) {
      std::uint64_t part = std::min<std::uint64_t>(spans_[index_].size() - within_, bytes);
      within_ += part;
      bytes -= part;
      if (within_ == spans_[index_].size()) {
        ++index_;
        within_ = 0;
      }
    }
  }

 private:
  std::span<const Span> spans_;
  std::size_t index_ = 0;
  std::size_t within_ = 0;
};

const char* verb_of(IoRequest::Kind kind) {
  switch (kind) {
    case IoRequest::Kind::read:
      return "read";
    case IoRequest::Kind::write:
      return "write";
    case IoRequest::Kind::write_through:
      return "write-through";
    case IoRequest::Kind::sync:
      return "flush";
    case IoRequest::Kind::allocate:
      return "zeroing";
  }
  return "";
}

std::unexpected<Error> in_use(const std::string& path, int descriptor) {
  std::string users = describe_users(descriptor);
  return fail(EBUSY, "{} is in use{}{}", path, users.empty() ? "" : ": ", users);
}

/// The kernel releases a device some time after its user has gone, and no event tells when.
class ReleasePoll {
 public:
  Duration waited() const { return std::chrono::steady_clock::now() - began_; }
  /// Sleeps until the next try. Returns false if it is time to give up.
  bool wait() const {
    if (waited() >= std::chrono::seconds(5)) return false;
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
    return true;
  }

 private:
  std::chrono::steady_clock::time_point began_ = std::chrono::steady_clock::now();
};

Result<FileDescriptor> open_block_device(const std::string& path, int flags, bool exclusive) {
  for (const ReleasePoll release;;) {
    FileDescriptor file(open(path.c_str(), flags | (exclusive ? O_EXCL : 0)));
    if (file) return file;
    const int error = errno;
    if (error != EBUSY) return fail(error, "cannot open {}: {}", path, std::strerror(error));
    // An unmount in flight is in no mount table, but still holds the device.
    const FileDescriptor shared(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    if (!describe_users(shared.get()).empty() || !release.wait()) return in_use(path, shared.get());
  }
}

/// The loop device of an unmounted volume detaches itself at its last close. A system call in flight delays that.
bool may_detach_soon(const std::string& loop_device, Duration waited) {
  constexpr std::chrono::milliseconds kLongestCall{500};
  const std::string name = loop_device.substr(loop_device.rfind('/') + 1);
  // The attributes disappear when the device is detached.
  if (first_line("/sys/block/" + name + "/loop/autoclear") == "0") return false;
  return waited < kLongestCall ||
         describe_users(FileDescriptor(open(loop_device.c_str(), O_PATH | O_CLOEXEC)).get()).empty();
}

Result<> lock_file(const std::string& path, int descriptor, StorageOptions options) {
  const bool shared = options.read_only || options.shared_file;
  for (const ReleasePoll release; flock(descriptor, (shared ? LOCK_SH : LOCK_EX) | LOCK_NB) != 0;) {
    if (errno != EWOULDBLOCK) return fail(errno, "cannot lock {}: {}", path, std::strerror(errno));
    // A killed process keeps its locks until its last I/O has completed.
    if (!is_locked_by_nobody_alive(descriptor) || !release.wait()) return in_use(path, descriptor);
  }
  for (const ReleasePoll release; !shared && !options.claimed;) {
    const std::string loop_device = find_loop_device(descriptor);
    if (loop_device.empty()) break;
    if (!may_detach_soon(loop_device, release.waited()) || !release.wait())
      return fail(EBUSY, "{} is in use: attached to {}; use that device, or detach it", path, loop_device);
  }
  return {};
}

/// Whether single sectors can be transferred directly: some filesystems take O_DIRECT at open and refuse small
/// transfers. Kernels before 6.1 do not tell; reading shows it at least where the sector is no hole.
bool takes_direct_sectors(int descriptor) {
  constexpr std::uint32_t kSectorBytes = 512;
  struct statx status{};
  if (statx(descriptor, "", AT_EMPTY_PATH, STATX_DIOALIGN, &status) == 0 && (status.stx_mask & STATX_DIOALIGN) != 0)
    return status.stx_dio_offset_align > 0 && status.stx_dio_offset_align <= kSectorBytes;
  AlignedBuffer buffer(kSectorBytes);
  return pread(descriptor, buffer.data(), buffer.size(), kSectorBytes) >= 0;
}

/// Falls back to the page cache where the filesystem cannot transfer single sectors directly.
Result<FileDescriptor> open_file(const std::string& path, int flags, StorageOptions options) {
  FileDescriptor file(open(path.c_str(), flags));
  if (!file && errno == EINVAL) file = FileDescriptor(open(path.c_str(), flags & ~O_DIRECT));
  if (!file) return fail(errno, "cannot open {}: {}", path, std::strerror(errno));
  if (options.exclusive) TRY_VOID(lock_file(path, file.get(), options));
  const int mode = fcntl(file.get(), F_GETFL);
  if ((mode & O_DIRECT) != 0 && !takes_direct_sectors(file.get()) && fcntl(file.get(), F_SETFL, mode & ~O_DIRECT) != 0)
    return fail(errno, "{}: cannot leave direct mode: {}", path, std::strerror(errno));
  return file;
}

std::unique_ptr<IoQueue> open_queue(EventLoop& loop, unsigned depth) {
  // What the system forbids this process it is asked for once. Other refusals, for lack of memory, may pass.
  static std::atomic<int> forbidden = 0;
  int refusal = forbidden;
  if (refusal == 0) {
    Result<std::unique_ptr<Ring>> ring = Ring::open(loop, depth);
    if (ring) return std::move(*ring);
    refusal = ring.error().code();
    if (refusal == EPERM || refusal == EACCES || refusal == ENOSYS) forbidden = refusal;
  }
  return std::make_unique<IoThreads>(loop, depth, refusal);
}

bool is_on_tgt(const std::string& device) {
  for (const UnderlyingDisk& disk : disks_under(device))
    for (const std::string& path : disk.paths)
      if (scsi::is_tgt(first_line("/sys/block/" + path + "/device/vendor"),
                       first_line("/sys/block/" + path + "/device/model")))
        return true;
  return false;
}

/// Corral cancels no request. io_uring cancels one that has not started if it cannot create a worker for it, as when a
/// SIGSTOP is pending (io_should_retry_thread() in io_uring/io-wq.c).
bool is_to_be_repeated(std::int64_t result) {
  return result == -EINTR || result == -EAGAIN || result == -ECANCELED;
}

}  // namespace

Result<std::unique_ptr<KernelDevice>> KernelDevice::open(EventLoop& loop, const std::string& path,
                                                         StorageOptions options) {
  struct stat status{};
  if (stat(path.c_str(), &status) != 0) return fail(errno, "cannot open {}: {}", path, std::strerror(errno));
  int flags = (options.read_only ? O_RDONLY : O_RDWR) | O_CLOEXEC | O_DIRECT;
  FileDescriptor file;
  FileDescriptor claim;
  if (options.inherited.image >= 0) {
    file = FileDescriptor(fcntl(options.inherited.image, F_DUPFD_CLOEXEC, 0));
    if (!file) return fail(errno, "cannot open {}: {}", path, std::strerror(errno));
  } else if (S_ISBLK(status.st_mode)) {
    if (options.exclusive && !options.claimed) {
      TRY(claim, open_block_device(path, O_RDONLY | O_CLOEXEC, true));
    }
    TRY(file, open_block_device(path, flags, false));
  } else if (S_ISREG(status.st_mode)) {
    TRY(file, open_file(path, flags, options));
  } else if (S_ISDIR(status.st_mode)) {
    return fail(EISDIR,
                "{} is a directory, not a device or image file; findmnt {} shows the device of a mounted volume", path,
                path);
  } else {
    return fail(ENOTBLK, "{} is neither a block device nor a file", path);
  }
  TRY(DeviceGeometry geometry, read_geometry(file.get(), path));
  geometry.read_only |= options.read_only;
  // A disk may gain a cache while it is open. The kernel drops a flush that it takes to be needless
  // (submit_bio_noacct() in block/blk-core.c), so every flush is passed on.
  geometry.volatile_write_cache = true;
  return std::unique_ptr<KernelDevice>(new KernelDevice(loop, path, std::move(claim), std::move(file),
                                                        S_ISBLK(status.st_mode), geometry,
                                                        open_queue(loop, options.queue_depth)));
}

KernelDevice::KernelDevice(EventLoop& loop, std::string name, FileDescriptor claim, FileDescriptor file,
                           bool is_block_device, DeviceGeometry geometry, std::unique_ptr<IoQueue> queue)
    : executor_(loop.executor()),
      name_(std::move(name)),
      claim_(std::move(claim)),
      file_(std::move(file)),
      is_block_device_(is_block_device),
      is_on_tgt_(is_block_device && is_on_tgt(name_)),
      geometry_(geometry),
      gate_(loop.executor()),
      queue_(std::move(queue)),
      helper_(loop, 1),
      reservations_(open_kernel_reservations(loop, file_.get(), name_)),
      life_locks_(FileLifeLocks::of(file_.get(), name_)) {
  if (dynamic_cast<IoThreads*>(queue_.get()) != nullptr) geometry_.queue_depth = IoThreads::kQueueDepth;
}

KernelDevice::~KernelDevice() = default;

std::unexpected<Error> KernelDevice::closed() const {
  return fail_device(ESHUTDOWN, "{}: the device is closed", name_);
}

Task<Result<>> KernelDevice::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  CO_TRY(std::uint64_t length, check_read(*this, offset_bytes, spans));
  co_return co_await transfer(IoRequest::Kind::read, offset_bytes, spans, length);
}

Task<Result<>> KernelDevice::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  CO_TRY(std::uint64_t length, check_write(*this, offset_bytes, spans));
  auto kind = mode == WriteMode::write_through ? IoRequest::Kind::write_through : IoRequest::Kind::write;
  co_return co_await transfer(kind, offset_bytes, spans, length);
}

Task<Result<>> KernelDevice::carry(Transfer what) {
  const WriteSpan from = what.memory;
  CO_TRY(const std::uint64_t length, what.writes ? check_write(*this, what.offset_bytes, std::span(&from, 1))
                                                 : check_read(*this, what.offset_bytes, std::span(&what.memory, 1)));
  co_return co_await transfer(what.writes ? IoRequest::Kind::write : IoRequest::Kind::read, what.offset_bytes,
                              std::span(&from, 1), length,
                              length <= kMostTransferBytes ? what.completion_hook : nullptr);
}

Result<> KernelDevice::carry_on_threads(EventLoop& loop, unsigned threads) {
  if (threads == 0 || queue_->runs_completion_hooks()) return {};
  TRY(threads_, RingThreads::open(loop, threads));
  return {};
}

IoQueue& KernelDevice::queue_for(const CompletionHook* completion_hook) {
  if (completion_hook == nullptr || threads_ == nullptr) return *queue_;
  return queue_->in_flight() + threads_->in_flight() < kLeastForThreads ? *queue_ : *threads_;
}

template <class Span>
Task<Result<>> KernelDevice::transfer(IoRequest::Kind kind, std::uint64_t offset_bytes, std::span<const Span> spans,
                                      std::uint64_t length_bytes, CompletionHook* completion_hook) {
  std::optional<Gate::Pass> pass = gate_.enter();
  if (!pass) co_return closed();
  SpanCursor<Span> cursor(spans);
  std::vector<iovec> vectors;
  for (std::uint64_t done = 0; done < length_bytes;) {
    cursor.fill(vectors);
    IoQueue& queue = queue_for(completion_hook);
    if (completion_hook != nullptr && queue.runs_completion_hooks()) completion_hook->prepare();
    int moved = co_await queue.perform({.kind = kind,
                                        .descriptor = file_.get(),
                                        .offset_bytes = offset_bytes + done,
                                        .vectors = vectors,
                                        .completion_hook = completion_hook});
    if (is_to_be_repeated(moved)) {
      co_await executor_.yield();
      continue;
    }
    if (moved < 0) {
      co_return fail_device(-moved, "{}: {} of {} bytes at offset {} failed: {}", name_, verb_of(kind),
                            length_bytes - done, offset_bytes + done, Error(-moved).describe());
    }
    // What is left over of a sector cannot be continued from; it is transferred again.
    std::uint64_t whole = static_cast<std::uint64_t>(moved) / geometry_.sector_bytes * geometry_.sector_bytes;
    if (whole == 0) {
      co_return fail_device(EIO, "{}: {} of {} bytes at offset {} transferred nothing: has the file been truncated?",
                            name_, verb_of(kind), length_bytes - done, offset_bytes + done);
    }
    cursor.advance(whole);
    done += whole;
  }
  co_return Result<>{};
}

Task<Result<>> KernelDevice::flush() {
  std::optional<Gate::Pass> pass = gate_.enter();
  if (!pass) co_return closed();
  if (geometry_.read_only) co_return Result<>{};
  int result = -EINTR;
  while (is_to_be_repeated(result))
    result = co_await queue_->perform({.kind = IoRequest::Kind::sync, .descriptor = file_.get()});
  if (result < 0) co_return fail_device(-result, "{}: flush failed: {}", name_, Error(-result).describe());
  co_return Result<>{};
}

Task<Result<>> KernelDevice::discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  CO_TRY_VOID(check_discard(*this, offset_bytes, length_bytes));
  std::optional<Gate::Pass> pass = gate_.enter();
  if (!pass) co_return closed();
  if (length_bytes == 0) co_return Result<>{};
  auto error = std::make_shared<int>(0);
  co_await helper_.run([error, file = file_.get(), is_block_device = is_block_device_, offset_bytes, length_bytes] {
    std::uint64_t range[2] = {offset_bytes, length_bytes};
    const int result = is_block_device ? ioctl(file, BLKDISCARD, range)
                                       : fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                                                   static_cast<off_t>(offset_bytes), static_cast<off_t>(length_bytes));
    if (result != 0) *error = errno;
  });
  if (*error != 0) {
    co_return fail_device(*error, "{}: discard of {} bytes at offset {} failed: {}", name_, length_bytes, offset_bytes,
                          Error(*error).describe());
  }
  co_return Result<>{};
}

/// On a block device, punching a hole is WRITE ZEROES of the disk's own (WRITE SAME, NVMe's Write Zeroes), and never
/// the kernel's sending of zeros, which could not be stopped: blkdev_fallocate() in block/fops.c,
/// BLKDEV_ZERO_NOFALLBACK in block/blk-lib.c, Linux 5.10 to 6.18. ZERO_RANGE would fall back to that. In an image file
/// ZERO_RANGE keeps the room; tmpfs knows holes only.
Task<Result<>> KernelDevice::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  CO_TRY_VOID(check_write_zeros(*this, offset_bytes, length_bytes));
  std::optional<Gate::Pass> pass = gate_.enter();
  if (!pass) co_return closed();
  if (length_bytes == 0) co_return Result<>{};
  if (is_on_tgt_) co_return fail_device(EOPNOTSUPP, "{}: the target does not fence WRITE SAME", name_);
  int result = -EOPNOTSUPP;
  for (int mode : {FALLOC_FL_ZERO_RANGE, FALLOC_FL_PUNCH_HOLE}) {
    if (mode == FALLOC_FL_ZERO_RANGE && is_block_device_) continue;
    do {
      result = co_await queue_->perform({.kind = IoRequest::Kind::allocate,
                                         .descriptor = file_.get(),
                                         .offset_bytes = offset_bytes,
                                         .length_bytes = length_bytes,
                                         .mode = mode | FALLOC_FL_KEEP_SIZE});
    } while (is_to_be_repeated(result));
    if (result == 0) co_return Result<>{};
    if (result != -EOPNOTSUPP) break;
  }
  // EBUSY: a program of this host has the range in its cache of the device. EINVAL: io_uring does not know the call.
  if (result == -EBUSY || result == -EINVAL || result == -ENOSYS) result = -EOPNOTSUPP;
  co_return fail_device(-result, "{}: zeroing of {} bytes at offset {} failed: {}", name_, length_bytes, offset_bytes,
                        Error(-result).describe());
}

Task<Result<>> KernelDevice::refresh_size() {
  std::optional<Gate::Pass> pass = gate_.enter();
  if (!pass) co_return closed();
  auto looked = std::make_shared<Result<DeviceGeometry>>(DeviceGeometry{});
  co_await helper_.run([looked, file = file_.get(), name = name_] {
    struct stat status{};
    if (fstat(file, &status) == 0 && S_ISBLK(status.st_mode)) {
      // Only SCSI disks have it; where it cannot be written the kernel's knowledge must do.
      const std::string rescan =
          fmt::format("/sys/dev/block/{}:{}/device/rescan", major(status.st_rdev), minor(status.st_rdev));
      const FileDescriptor scan(::open(rescan.c_str(), O_WRONLY | O_CLOEXEC));
      if (scan) [[maybe_unused]]
        const ssize_t written = ::write(scan.get(), "1", 1);
    }
    *looked = read_geometry(file, name);
  });
  if (!*looked) co_return std::unexpected(looked->error());
  geometry_.size_bytes = std::max(geometry_.size_bytes, (*looked)->size_bytes);
  co_return Result<>{};
}

Task<void> KernelDevice::close() {
  co_await gate_.close();
  co_await queue_->drain();
  if (threads_ != nullptr) co_await threads_->drain();
  if (reservations_ != nullptr) co_await reservations_->close();
}

}  // namespace corral
