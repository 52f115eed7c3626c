#include "fs/fuse/kernel/linux_control.h"

#include <array>
#include <atomic>
#include <csignal>
#include <cstring>
#include <map>
#include <mutex>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/descriptor_message.h"
#include "base/process_state.h"
#include "fs/fuse/kernel/caller_syscall.h"
#include "fs/fuse/kernel/new_mount_api.h"
#include "fs/fuse/kernel/page_probe.h"
#include "fs/fuse/kernel/protocol.h"

namespace corral {

namespace {
/// A call may wait for a reply that needs another call, so calls must not queue for a thread. A busy file has a few.
constexpr std::size_t kMostCallThreads = 4096;

/// A kernel without NOTIFY_PRUNE evicts all unused inodes once so many are unwanted. They take about 16 MiB here.
constexpr std::uint32_t kMostUnpruned = 16384;

/// The layout of fuse_encode_fh() in fs/fuse/inode.c.
constexpr int kHandleType = 0x81;
struct HandleBytes {
  std::uint32_t node_high;
  std::uint32_t node_low;
  std::uint32_t generation;
};

int error_of(long result) {
  return result < 0 ? errno : 0;
}

bool has_exited(std::uint32_t thread) {
  return kill(static_cast<pid_t>(thread), 0) != 0 && errno == ESRCH;
}

Result<> result_of(int error) {
  return error == 0 ? Result<>{} : fail(error);
}
}  // namespace

/// Shared with the helper threads.
class LinuxControl::OwnMount {
 public:
  /// Tells the loop's thread what the calling thread is doing, for as long as it lives.
  class Calling {
   public:
    Calling(OwnMount& mount, Origin origin) : mount_(mount), before_(mount.set_origin(origin)) {}
    ~Calling() { mount_.set_origin(before_); }
    Calling(const Calling&) = delete;
    Calling& operator=(const Calling&) = delete;

   private:
    OwnMount& mount_;
    Origin before_;
  };

  /// The kernel names threads by their IDs in the mounter's PID namespace, which is this process's (fuse_get_req()).
  Origin origin(std::uint32_t thread) {
    if (callers_ == 0) return Origin::application;
    const std::lock_guard lock(origins_mutex_);
    const auto found = origins_.find(thread);
    return found != origins_.end() ? found->second : Origin::application;
  }

  /// The root directory of a detached mount, for a call that was started after so many releases, or that no release
  /// will follow. Empty, with errno set, if there is none.
  FileDescriptor root(std::optional<std::uint32_t> releases_at_start) {
    const std::lock_guard lock(root_mutex_);
    if (shrinking_root_) return FileDescriptor(fcntl(shrinking_root_.get(), F_DUPFD_CLOEXEC, 0));
    if (const auto kept = kept_ ? KeptRoot::receive(kept_.get(), MSG_PEEK) : std::nullopt)
      return FileDescriptor(kept->descriptors[0]);
    FileDescriptor mount = detached_mount(false);
    // The kernel refuses to change whether the superblock is read-only.
    if (!mount && errno == EBUSY) mount = detached_mount(true);
    if (!mount) return mount;
    // open_by_handle_at(2) takes no O_PATH descriptor.
    FileDescriptor directory(openat(mount.get(), ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    // A release that has overtaken this call may have been the last one.
    if (directory && !kept_ && releases.load() == releases_at_start) keep(directory.get());
    return directory;
  }

  void release() {
    std::unique_lock lock(root_mutex_);
    const FileDescriptor last = std::move(kept_);
    lock.unlock();
  }

  /// A remount that changes nothing drops the unused dentries (reconfigure_super() in fs/super.c), and FUSE evicts an
  /// inode with its last dentry. The remount locks the superblock and waits for write-back, which may wait for another
  /// call. That call could not make a mount meanwhile, so it shares this one.
  int shrink() {
    FileDescriptor directory = root(std::nullopt);
    if (!directory) return errno;
    const FileDescriptor context(
        static_cast<int>(syscall(SYS_fspick, directory.get(), "", kPickEmptyPath | kPickCloseOnExec)));
    if (!context) return errno;
    const auto swap_root = [&] {
      const std::lock_guard lock(root_mutex_);
      std::swap(shrinking_root_, directory);
    };
    swap_root();
    const int error = error_of(syscall(SYS_fsconfig, context.get(), kConfigReconfigure, nullptr, nullptr, 0));
    swap_root();
    return error;
  }

  std::string block_device;
  int fuse_device = -1;
  PageProbe probe;
  std::atomic<std::uint32_t> releases = 0;  ///< counted by the loop's thread, before release() runs

 private:
  using KeptRoot = DescriptorMessage<char, 1>;

  /// Between calls the descriptor waits in a socket's queue. In the descriptor table it would make this process a user
  /// of the mount, which `fuser -km` kills.
  void keep(int directory) {
    std::array<int, 2> ends{};
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0) return;
    FileDescriptor receiver(ends[0]);
    const FileDescriptor sender(ends[1]);
    if (KeptRoot{.descriptors = {directory}}.send(sender.get())) kept_ = std::move(receiver);
  }

  Origin set_origin(Origin origin) {
    const auto thread = static_cast<std::uint32_t>(gettid());
    const std::lock_guard lock(origins_mutex_);
    const auto before = origins_.extract(thread);
    if (origin != Origin::application) origins_.emplace(thread, origin);
    callers_ = origins_.size();
    return before ? before.mapped() : Origin::application;
  }

  /// If the superblock is gone the kernel cannot make a new one, because the FUSE device is in use. Linux 5.10 checks
  /// for the options before it looks for the superblock.
  FileDescriptor detached_mount(bool read_only) const {
    const char* type = block_device.empty() ? "fuse" : "fuseblk";
    const FileDescriptor context(static_cast<int>(syscall(SYS_fsopen, type, kMountCloseOnExec)));
    const auto set = [&context](const char* key, const std::string& value) {
      return syscall(SYS_fsconfig, context.get(), kConfigSetString, key, value.c_str(), 0) == 0;
    };
    const bool created = context && set("source", block_device.empty() ? "corral" : block_device) &&
                         set("fd", std::to_string(fuse_device)) && set("rootmode", "40000") && set("user_id", "0") &&
                         set("group_id", "0") &&
                         (!read_only || syscall(SYS_fsconfig, context.get(), kConfigSetFlag, "ro", nullptr, 0) == 0) &&
                         syscall(SYS_fsconfig, context.get(), kConfigCreate, nullptr, nullptr, 0) == 0;
    return FileDescriptor(created ? static_cast<int>(syscall(SYS_fsmount, context.get(), kMountCloseOnExec, 0)) : -1);
  }

  std::mutex origins_mutex_;
  std::map<std::uint32_t, Origin> origins_;
  std::atomic<std::size_t> callers_ = 0;
  std::mutex root_mutex_;
  FileDescriptor kept_;
  FileDescriptor shrinking_root_;
};

struct LinuxControl::Call {
  Call(Executor& executor, bool system_call) : is_system_call(system_call), outcome(executor) {}
  void end(const Outcome& with) {
    if (!outcome.is_set()) outcome.set(with);
  }
  const bool is_system_call;
  Completion<Outcome> outcome;
};

LinuxControl::LinuxControl(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device)
    : loop_(loop),
      page_bytes_(static_cast<std::uint64_t>(sysconf(_SC_PAGESIZE))),
      device_(device),
      mount_(std::make_shared<OwnMount>()),
      threads_(loop, kMostCallThreads) {
  mount_->fuse_device = device->descriptor();
}

LinuxControl::~LinuxControl() = default;

Task<LinuxControl::Outcome> LinuxControl::run(std::uint64_t node, std::function<Outcome()> function,
                                              bool is_system_call) {
  if (stopped_) co_return Outcome{.error = ENOTCONN, .seen = {}};
  const auto call = std::make_shared<Call>(loop_.executor(), is_system_call);
  calls_.push_back(call);
  const auto tell = [observer = std::weak_ptr(observer_), node](bool begins) {
    if (const auto alive = observer.lock(); alive && node != 0) (*alive)(node, begins);
  };
  tell(true);
  threads_.start([&loop = loop_, call = call, function = std::move(function), tell]() mutable {
    Outcome outcome = function();
    function = nullptr;
    const std::function<void()> clean_up = std::exchange(outcome.clean_up, nullptr);
    loop.post([call = std::move(call), outcome, tell, is_done = !clean_up] {
      if (is_done) tell(false);
      call->end(outcome);
    });
    if (!clean_up) return;
    clean_up();
    loop.post([tell] { tell(false); });
  });
  const Outcome outcome = co_await call->outcome.wait();
  std::erase(calls_, call);
  co_return outcome;
}

void LinuxControl::abandon_system_calls() {
  for (const auto& call : calls_)
    if (call->is_system_call) call->end({.error = ENOTCONN, .seen = {}});
}

void LinuxControl::stop() {
  if (std::exchange(stopped_, true)) return;
  ++mount_->releases;
  for (const auto& call : calls_)
    call->end({.error = ENOTCONN, .seen = {}});
  if (reaches_mount_) threads_.start([mount = mount_] { mount->release(); });
}

Task<LinuxControl::Outcome> LinuxControl::notify(std::uint64_t node, std::function<int(const KernelEnd&)> send) {
  return run(
      node,
      [device = device_.lock(), send = std::move(send)] {
        return Outcome{.error = device ? send(*device) : ENODEV, .seen = {}};
      },
      false);
}

Task<void> LinuxControl::invalidate_pages(std::uint64_t node, std::vector<ByteRange> ranges) {
  co_await notify(node, [node, ranges = std::move(ranges)](const KernelEnd& kernel) {
    for (const ByteRange& range : ranges) {
      const std::uint64_t length = range.end > std::uint64_t{INT64_MAX} ? 0 : range.end - range.begin;
      fuse_notify_inval_inode_out out{
          .ino = node, .off = static_cast<std::int64_t>(range.begin), .len = static_cast<std::int64_t>(length)};
      const iovec part{&out, sizeof(out)};
      kernel.notify(FUSE_NOTIFY_INVAL_INODE, {&part, 1});
    }
    return 0;
  });
}

/// fuse_notify_store() raises i_size first and copies the data afterwards (Linux 5.10 to 7.3). From Linux 5.16 it needs
/// at least one byte. A real byte could land on a page that an application has changed meanwhile, so the byte is at an
/// invalid address: the copy fails with EFAULT, and the page stays as it is.
Task<bool> LinuxControl::raise_size(std::uint64_t node, std::uint64_t size) {
  const Outcome outcome = co_await notify(node, [node, size](const KernelEnd& kernel) {
    fuse_notify_store_out out{.nodeid = node, .offset = size - 1, .size = 1, .padding = 0};
    const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {nullptr, 1}}};
    return kernel.notify(FUSE_NOTIFY_STORE, parts);
  });
  co_return outcome.error != ENOENT;
}

Task<void> LinuxControl::invalidate_entries(std::uint64_t directory, std::vector<std::string> names) {
  co_await notify(directory, [directory, names = std::move(names)](const KernelEnd& kernel) {
    for (const std::string& name : names) {
      fuse_notify_inval_entry_out out{};
      out.parent = directory;
      out.namelen = static_cast<std::uint32_t>(name.size());
      const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {const_cast<char*>(name.c_str()), name.size() + 1}}};
      kernel.notify(FUSE_NOTIFY_INVAL_ENTRY, parts);
    }
    return 0;
  });
}

/// A walk over a large tree calls this for each inode. The calls share one helper thread, however slow that is.
Task<void> LinuxControl::prune(std::uint64_t node) {
  unwanted_.push_back(node);
  if (std::exchange(pruning_, true)) co_return;
  while (!unwanted_.empty())
    co_await prune_together(std::exchange(unwanted_, {}));
  pruning_ = false;
}

Task<void> LinuxControl::prune_all(std::vector<std::uint64_t> nodes) {
  if (nodes.empty()) co_return;
  unpruned_ = kMostUnpruned;
  // A directory is unused only after its files, which mostly have higher addresses.
  unwanted_.insert(unwanted_.end(), nodes.rbegin(), nodes.rend() - 1);
  co_await prune(nodes.front());
}

/// fuse_notify_prune() takes any number of nodes. fuse_notify() refuses an unknown code with EINVAL.
Task<void> LinuxControl::prune_together(std::vector<std::uint64_t> nodes) {
  const std::size_t count = nodes.size();
  if (has_prune_) {
    const Outcome outcome = co_await notify(0, [nodes = std::move(nodes)](const KernelEnd& kernel) mutable {
      protocol::NotifyPrune out{.count = static_cast<std::uint32_t>(nodes.size()), .padding = 0, .spare = 0};
      const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {nodes.data(), nodes.size() * sizeof(nodes[0])}}};
      return kernel.notify(protocol::kNotifyPrune, parts);
    });
    has_prune_ = outcome.error != EINVAL;
    if (has_prune_) co_return;
  }
  unpruned_ += count;
  if (unpruned_ < kMostUnpruned || !reaches_mount_) co_return;
  unpruned_ = 0;
  // An abandoned call would let a second one start beside it.
  co_await run(
      0,
      [mount = mount_] {
        const OwnMount::Calling calling(*mount, Origin::other_call);
        return Outcome{.error = mount->shrink(), .seen = {}};
      },
      false);
}

Task<Result<>> LinuxControl::reach_mount(std::string block_device) {
  mount_->block_device = std::move(block_device);
  CO_TRY_VOID(mount_->probe.start());
  // Opening the root by its handle also shows whether this process may use handles at all.
  const Result<Seen> root = co_await peek({.node = FUSE_ROOT_ID, .generation = 0});
  co_await release_mount();
  reaches_mount_ = root.has_value();
  co_return result_of(root ? 0 : root.error().code());
}

Result<> LinuxControl::reach_mount_again(std::string block_device) {
  mount_->block_device = std::move(block_device);
  TRY_VOID(mount_->probe.start());
  reaches_mount_ = true;
  return {};
}

Task<LinuxControl::Outcome> LinuxControl::with_file(Target target, int open_flags,
                                                    std::function<Outcome(int)> function) {
  const std::uint32_t releases = mount_->releases;
  auto call = [mount = mount_, target, open_flags, releases, function = std::move(function)] {
    const OwnMount::Calling calling(*mount, Origin::other_call);
    const FileDescriptor root = mount->root(releases);
    if (!root) return Outcome{.error = errno, .seen = {}};
    const HandleBytes bytes{.node_high = static_cast<std::uint32_t>(target.node >> 32),
                            .node_low = static_cast<std::uint32_t>(target.node),
                            .generation = target.generation};
    alignas(file_handle) std::array<char, sizeof(file_handle) + sizeof(bytes)> memory{};
    auto* handle = reinterpret_cast<file_handle*>(memory.data());
    handle->handle_bytes = sizeof(bytes);
    handle->handle_type = kHandleType;
    std::memcpy(memory.data() + sizeof(file_handle), &bytes, sizeof(bytes));
    const int file = open_by_handle_at(root.get(), handle, open_flags | O_CLOEXEC);
    if (file < 0) return Outcome{.error = errno, .seen = {}};
    Outcome outcome = function(file);
    if (open_flags == O_PATH) {
      close(file);
      return outcome;
    }
    outcome.clean_up = [file] { close(file); };
    return outcome;
  };
  return run(target.node, std::move(call), true);
}

Task<Result<KernelControl::Seen>> LinuxControl::peek(Target target) {
  const Outcome outcome = co_await with_file(target, O_PATH, [](int file) {
    struct statx found{};
    const int error = error_of(statx(file, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_BASIC_STATS, &found));
    return Outcome{.error = error,
                   .seen = {found.stx_size, {found.stx_mode, found.stx_uid, found.stx_gid}, found.stx_nlink}};
  });
  if (outcome.error != 0) co_return fail(outcome.error);
  co_return outcome.seen;
}

Task<Result<>> LinuxControl::refresh(Target target) {
  const Outcome outcome = co_await with_file(target, O_PATH, [mount = mount_](int file) {
    const OwnMount::Calling calling(*mount, Origin::refresh);
    struct statx found{};
    return Outcome{.error = error_of(statx(file, "", AT_EMPTY_PATH | AT_STATX_FORCE_SYNC, STATX_SIZE, &found)),
                   .seen = {}};
  });
  co_return result_of(outcome.error);
}

/// vfs_utimes() takes the inode lock. With explicit times it checks ownership only, which needs no GETATTR.
Task<Result<>> LinuxControl::lock_inode(Target target) {
  const Outcome outcome = co_await with_file(target, O_PATH, [mount = mount_](int file) {
    const OwnMount::Calling calling(*mount, Origin::lock_inode);
    const std::array<timespec, 2> times{{{.tv_sec = 0, .tv_nsec = 0}, {.tv_sec = 0, .tv_nsec = UTIME_OMIT}}};
    return Outcome{.error = error_of(utimensat(file, "", times.data(), AT_EMPTY_PATH)), .seen = {}};
  });
  co_return result_of(outcome.error == kBarrierReply ? 0 : outcome.error);
}

/// O_NONBLOCK: the open does not wait for the holder of a file lease.
Task<Result<>> LinuxControl::write_back(Target target, std::uint64_t end) {
  const auto length = static_cast<off_t>(end > std::uint64_t{INT64_MAX} ? 0 : end);
  const Outcome outcome = co_await with_file(target, O_RDONLY | O_NONBLOCK, [length](int file) {
    constexpr unsigned kAndWait = SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
    return Outcome{.error = error_of(sync_file_range(file, 0, length, kAndWait)), .seen = {}};
  });
  co_return result_of(outcome.error);
}

Task<Result<bool>> LinuxControl::look_at_page(Target target, std::uint64_t offset, bool drop_first) {
  const auto look = [mount = mount_, offset, drop_first](int file) {
    const Result<bool> uptodate = mount->probe.look(file, offset, drop_first);
    return Outcome{.error = uptodate ? 0 : uptodate.error().code(), .seen = {}, .uptodate = uptodate.value_or(false)};
  };
  const Outcome outcome = co_await with_file(target, O_RDONLY | O_NONBLOCK, look);
  if (outcome.error != 0) co_return fail(outcome.error);
  co_return outcome.uptodate;
}

Task<Result<bool>> LinuxControl::is_uptodate(Target target, std::uint64_t offset) {
  return look_at_page(target, offset, false);
}

Task<Result<bool>> LinuxControl::drop_if_unused(Target target, std::uint64_t offset) {
  CO_TRY(const bool stays, co_await look_at_page(target, offset, true));
  co_return !stays;
}

Task<Result<KernelControl::PagesLeft>> LinuxControl::drop_unused(Target target, ByteRange range) {
  const Outcome outcome = co_await with_file(target, O_RDONLY | O_NONBLOCK, [mount = mount_, range](int file) {
    const Result<PagesLeft> left = mount->probe.drop_unused(file, range);
    return Outcome{.error = left ? 0 : left.error().code(), .seen = {}, .left = left.value_or(PagesLeft::none)};
  });
  if (outcome.error != 0) co_return fail(outcome.error);
  co_return outcome.left;
}

/// The kernel waits for the copies in the whole range of the call, and then sends a READ for the first segment. The
/// server fails that READ with EIO, so nothing is read.
Task<Result<>> LinuxControl::pass_copies(Target target, std::uint64_t end) {
  const Outcome outcome = co_await with_file(target, O_RDONLY | O_NONBLOCK | O_DIRECT, [end](int file) {
    constexpr std::size_t kSegmentBytes = 1 << 20;
    std::vector<char> buffer(kSegmentBytes);
    const std::vector<iovec> segments(IOV_MAX, iovec{buffer.data(), buffer.size()});
    for (std::uint64_t offset = 0; offset < end; offset += IOV_MAX * kSegmentBytes) {
      const int error = error_of(preadv(file, segments.data(), IOV_MAX, static_cast<off_t>(offset)));
      if (error != EIO) return Outcome{.error = error != 0 ? error : EPROTO, .seen = {}};
    }
    return Outcome{};
  });
  co_return result_of(outcome.error);
}

Task<void> LinuxControl::release_mount() {
  ++mount_->releases;
  co_await run(
      0,
      [mount = mount_] {
        mount->release();
        return Outcome{};
      },
      true);
}

KernelControl::Origin LinuxControl::origin(std::uint32_t thread) const {
  return mount_->origin(thread);
}

Task<std::vector<std::uint32_t>> LinuxControl::find_elsewhere(std::vector<std::uint32_t> threads) {
  const auto found = std::make_shared<std::vector<std::uint32_t>>(std::move(threads));
  const auto look = [found] {
    std::erase_if(*found,
                  [](std::uint32_t thread) { return !has_exited(thread) && !sleeps_outside_filesystems(thread); });
    return Outcome{};
  };
  const Outcome outcome = co_await run(0, look, true);
  // The thread of an abandoned call still uses the list.
  if (outcome.error != 0) co_return std::vector<std::uint32_t>();
  co_return std::move(*found);
}

std::optional<std::chrono::nanoseconds> LinuxControl::cpu_time_if_runnable(std::uint32_t thread) const {
  return corral::cpu_time_if_runnable(thread);
}

KernelControl::Fate LinuxControl::fate(std::uint32_t thread) const {
  // A thread outside this process's PID namespace has the ID 0.
  if (thread == 0) return Fate::alive;
  const std::string name = std::to_string(thread);
  if (has_exited(thread) || is_ending(name)) return Fate::exited;
  return is_being_killed(name) ? Fate::killed : Fate::alive;
}

}  // namespace corral
