#include "fs/fuse/kernel/linux_control.h"

#include <array>
#include <atomic>
#include <csignal>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/first_line.h"
#include "base/process/descriptor_limit.h"
#include "base/process/process_state.h"
#include "base/refusals.h"
#include "fs/fuse/kernel/caller_syscall.h"
#include "fs/fuse/kernel/protocol.h"

namespace corral {

namespace {
/// These threads only make system calls. Each busy file needs about two.
constexpr HelperThreads::Limits kCallThreads{.most_threads = 4096, .stack_bytes = std::size_t{48} << 10};
/// A peek waits for no lock, and each file polls. More threads would only compete with the event loop.
constexpr HelperThreads::Limits kPeekThreads{.most_threads = 16, .stack_bytes = kCallThreads.stack_bytes};

/// A kernel without NOTIFY_PRUNE evicts all unused inodes once so many are unwanted. They take about 16 MiB here.
constexpr std::uint32_t kMostUnpruned = 16384;

/// An open counts as blocked when its thread was found asleep at so many looks. Each reads /proc, and a thousand files
/// may be opened at once.
constexpr Duration kBetweenLooksAtOpen = std::chrono::milliseconds(250);
constexpr unsigned kLooksUntilBlocked = 8;

constexpr KernelControl::Target kRootTarget{.node = FUSE_ROOT_ID, .generation = 0};
/// In place of open flags: the call gets the file that stays open between calls.
constexpr int kKeptFile = -1;

bool has_exited(std::uint32_t thread) {
  return kill(static_cast<pid_t>(thread), 0) != 0 && errno == ESRCH;
}

/// `status` is the text of /proc/THREAD/status.
bool is_zombie_or_gone(std::uint32_t thread, std::string_view status) {
  return status.contains("\nState:\tZ") || has_exited(thread);
}

Result<> result_of(int error) {
  return error == 0 ? Result<>{} : fail(error);
}

/// Returns an errno value. A name without a dentry is no error.
int notify_entries(std::uint64_t directory, const std::vector<std::string>& names, std::uint32_t flags,
                   const KernelEnd& kernel) {
  int last_error = 0;
  for (const std::string& name : names) {
    protocol::NotifyEntry out{
        .parent = directory, .name_bytes = static_cast<std::uint32_t>(name.size()), .flags = flags};
    const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {const_cast<char*>(name.c_str()), name.size() + 1}}};
    if (const int error = kernel.notify(FUSE_NOTIFY_INVAL_ENTRY, parts); error != 0 && error != ENOENT)
      last_error = error;
  }
  return last_error;
}

/// A LinuxControl::Function whose requests count as the server's own.
auto on_mount(std::shared_ptr<OwnMount> mount, auto function) {
  return [mount = std::move(mount), function = std::move(function)](FileDescriptor& closed_later) {
    const OwnMount::Calling calling(*mount, KernelControl::Origin::other_call);
    return function(*mount, closed_later);
  };
}

/// ECHILD: corral-probe could not fork.
bool is_lack_of_resources(int error) {
  return error == EMFILE || error == ENFILE || error == ENOMEM || error == ENOBUFS || error == ETOOMANYREFS ||
         error == ECHILD;
}

Task<void> start_when_permitted(Executor& executor, PageProbe& probe, const bool& stopped) {
  constexpr Duration kBetweenForks = std::chrono::milliseconds(100);
  while (!stopped && !probe.start())
    co_await executor.sleep_for(kBetweenForks);
}
}  // namespace

struct LinuxControl::Call {
  Call(Executor& executor, bool system_call) : is_system_call(system_call), has_returned(executor) {}
  void end(bool returned) {
    if (!has_returned.is_set()) has_returned.set(returned);
  }
  const bool is_system_call;
  Completion<bool> has_returned;  ///< false if it is abandoned
};

/// The root or a regular file, opened once for many calls. Only the loop's thread refers to this object. The file is
/// closed when no Descriptors and no call refer to it.
struct LinuxControl::KeptFile {
  KeptFile(LinuxControl& control, Target the_target)
      : target(the_target),
        abandons(control.abandons_),
        closer(control.closer_),
        superblock(control.superblock_),
        changed(control.loop_.executor()) {}
  ~KeptFile() {
    if (was_tried) closer.start([file = parked, held = superblock] { file->close(); });
  }
  KeptFile(const KeptFile&) = delete;
  KeptFile& operator=(const KeptFile&) = delete;

  enum class State : std::uint8_t { closed, opening, open };
  void end_open(int with_error) {
    error = with_error;
    state = error == 0 ? State::open : State::closed;
    changed.notify_all();
  }

  const Target target;
  const std::uint64_t abandons;
  HelperThreads& closer;
  const std::shared_ptr<void> superblock;
  const std::shared_ptr<ParkedFile> parked = std::make_shared<ParkedFile>();
  /// The thread's ID while it is in the open, or else 0.
  const std::shared_ptr<std::atomic<std::uint32_t>> opener = std::make_shared<std::atomic<std::uint32_t>>(0);
  State state = State::closed;
  bool was_tried = false;
  int error = 0;  ///< of the last attempt
  unsigned looks_asleep = 0;
  Time next_look{};
  Signal changed;
};

struct LinuxControl::Kept final : Descriptors {
  explicit Kept(std::set<Kept*>& all) : with_files(all) {}
  ~Kept() override { with_files.erase(this); }
  std::set<Kept*>& with_files;
  KeptRef root;
  KeptRef file;
};

LinuxControl::LinuxControl(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device)
    : loop_(loop),
      page_bytes_(static_cast<std::uint64_t>(sysconf(_SC_PAGESIZE))),
      mailbox_(loop),
      fuse_device_(loop, mailbox_, device),
      probe_(std::make_shared<PageProbe>()),
      most_held_descriptors_(std::max<std::size_t>(descriptor_limit() / 4, 2)),
      barrier_turns_(loop.executor(), most_held_descriptors_),
      barrier_call_(device->in_flight().has_value()),
      descriptors_(loop, mailbox_, {fuse_device_.receiver(), probe_->descriptor()}),
      notifiers_(loop, kCallThreads, &fuse_device_.starter()),
      peeks_(loop, kPeekThreads, &descriptors_.starter()),
      barriers_(loop, kCallThreads, &descriptors_.starter()),
      walks_(loop, kCallThreads, &descriptors_.starter()),
      others_(loop, kCallThreads, &descriptors_.starter()),
      closer_(loop, {.stack_bytes = kCallThreads.stack_bytes}, &descriptors_.starter()),
      opening_(loop.executor()) {}

LinuxControl::~LinuxControl() {
  // A call may be waiting for the device's thread, which the system may have refused.
  fuse_device_.close();
}

template <class T>
Task<Result<T>> LinuxControl::run(HelperThreads& threads, std::uint64_t node, Function<T> function,
                                  bool is_system_call) {
  if (stopped_) co_return fail(ENOTCONN);
  const auto call = std::make_shared<Call>(loop_.executor(), is_system_call);
  const auto result = std::make_shared<Result<T>>();
  calls_.insert(call);
  const auto tell = [observer = std::weak_ptr(observer_), node](bool begins) {
    if (const auto alive = observer.lock(); alive && node != 0) (*alive)(node, begins);
  };
  tell(true);
  threads.start([&mailbox = mailbox_, call = call, result, function = std::move(function), tell,
                 held = is_system_call ? superblock_ : nullptr]() mutable {
    FileDescriptor closed_later;
    *result = std::exchange(function, nullptr)(closed_later);
    mailbox.post([call = std::move(call), tell, is_done = !closed_later] {
      if (is_done) tell(false);
      call->end(true);
    });
    if (!closed_later) return;
    closed_later = FileDescriptor();
    mailbox.post([tell] { tell(false); });
  });
  const bool has_returned = co_await call->has_returned.wait();
  calls_.erase(call);
  co_return has_returned ? std::move(*result) : fail(ENOTCONN);
}

template <class T>
Task<Result<T>> LinuxControl::run_until_not_refused(HelperThreads& threads, std::uint64_t node, Function<T> function) {
  constexpr Duration kLongestPause = std::chrono::milliseconds(100);
  const std::uint64_t abandons = abandons_;
  for (Duration pause = std::chrono::milliseconds(1); abandons == abandons_;
       pause = std::min(2 * pause, kLongestPause)) {
    Result<T> result = co_await run(threads, node, function);
    const int error = result ? 0 : result.error().code();
    if (!is_lack_of_resources(error)) co_return result;
    if (error == ECHILD) ++refusals.tasks;
    if (error == EMFILE || error == ENFILE) ++refusals.descriptors;
    co_await loop_.executor().sleep_for(pause);
  }
  co_return fail(ENOTCONN);
}

void LinuxControl::abandon_system_calls() {
  ++abandons_;
  for (const auto& call : calls_)
    if (call->is_system_call) call->end(false);
}

void LinuxControl::stop() {
  if (std::exchange(stopped_, true)) return;
  for (const auto& call : calls_)
    call->end(false);
  fuse_device_.close();
}

/// Returns an errno value.
Task<int> LinuxControl::notify(std::uint64_t node, std::function<int(const KernelEnd&)> send) {
  const auto call = [&cloned = fuse_device_, send = std::move(send)](FileDescriptor&) {
    const std::shared_ptr<const FuseDevice> device = cloned.borrow();
    return device ? send(*device) : ENODEV;
  };
  co_return (co_await run<int>(notifiers_, node, call, false)).value_or(ENOTCONN);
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
  const int error = co_await notify(node, [node, size](const KernelEnd& kernel) {
    fuse_notify_store_out out{.nodeid = node, .offset = size - 1, .size = 1, .padding = 0};
    const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {nullptr, 1}}};
    return kernel.notify(FUSE_NOTIFY_STORE, parts);
  });
  co_return error != ENOENT;
}

Task<void> LinuxControl::invalidate_entries(std::uint64_t directory, std::vector<std::string> names) {
  co_await notify(directory, std::bind_front(notify_entries, directory, std::move(names), 0));
}

Task<Result<>> LinuxControl::expire_entries(std::uint64_t directory, std::vector<std::string> names) {
  co_return result_of(
      co_await notify(directory, std::bind_front(notify_entries, directory, std::move(names), protocol::kExpireOnly)));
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
    const int error = co_await notify(0, [nodes = std::move(nodes)](const KernelEnd& kernel) mutable {
      protocol::NotifyPrune out{.count = static_cast<std::uint32_t>(nodes.size()), .padding = 0, .spare = 0};
      const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {nodes.data(), nodes.size() * sizeof(nodes[0])}}};
      return kernel.notify(protocol::kNotifyPrune, parts);
    });
    has_prune_ = error != EINVAL;
    if (has_prune_) co_return;
  }
  unpruned_ += count;
  if (unpruned_ < kMostUnpruned || !reaches_mount_) co_return;
  unpruned_ = 0;
  // An abandoned call would let a second one start beside it.
  const auto shrink = [](OwnMount& mount, FileDescriptor&) { return mount.shrink(); };
  static_cast<void>(co_await run<void>(others_, 0, on_mount(mount_, shrink), false));
}

Task<Result<>> LinuxControl::may_reach_mount(SuperblockName name) {
  CO_TRY_VOID(check_file_handles());
  const auto mount = std::make_shared<OwnMount>(std::move(name), fuse_device_);
  const auto attempt = [mount](FileDescriptor&) -> Result<> {
    TRY_VOID(mount->detached_mount());
    return {};
  };
  const Result<> made = co_await run_until_not_refused<void>(others_, 0, attempt);
  co_return made ? made : std::unexpected(made.error().within("a second mount by fsopen"));
}

Task<Result<>> LinuxControl::reach_mount(SuperblockName name) {
  CO_TRY_VOID(reach_mount_again(std::move(name)));
  reaches_mount_ = false;
  const Result<Seen> root = co_await peek(kRootTarget);
  reaches_mount_ = root.has_value();
  co_return result_of(root ? 0 : root.error().code());
}

Result<> LinuxControl::reach_mount_again(SuperblockName name) {
  mount_ = std::make_shared<OwnMount>(std::move(name), fuse_device_);
  if (const Result<> started = probe_->start(); !started) {
    if (started.error().code() != EAGAIN && started.error().code() != ENOMEM) return started;
    opening_.spawn(start_when_permitted(loop_.executor(), *probe_, stopped_));
  }
  for (HelperThreads* threads : {&notifiers_, &peeks_, &barriers_, &others_, &closer_})
    threads->start([] {});
  reaches_mount_ = true;
  return {};
}

/// The thread of an abandoned open may still park its file, so a later call gets a KeptFile of its own.
const LinuxControl::Kept& LinuxControl::keep(Target target, bool with_file) {
  const auto renew = [this](KeptRef& file, Target wanted) {
    if (!file || file->target.generation != wanted.generation || file->target.direct != wanted.direct ||
        (file->state != KeptFile::State::open && file->abandons != abandons_))
      file = std::make_shared<KeptFile>(*this, wanted);
  };
  if (!*target.descriptors) *target.descriptors = std::make_unique<Kept>(with_files_);
  auto& kept = static_cast<Kept&>(**target.descriptors);
  kept.root = root_.lock();
  renew(kept.root, kRootTarget);
  root_ = kept.root;
  if (!with_file) return kept;
  if (!kept.file && with_files_.size() >= most_held_descriptors_)
    with_files_.extract(with_files_.begin()).value()->file = nullptr;
  with_files_.insert(&kept);
  renew(kept.file, target);
  return kept;
}

/// `root` is null for the root itself. O_NONBLOCK: the open does not wait for the holder of a file lease.
Task<void> LinuxControl::open_kept_file(KeptRef file, KeptRef root) {
  file->state = KeptFile::State::opening;
  file->was_tried = true;
  file->looks_asleep = 0;
  Result<std::shared_ptr<ParkedFile>> anchor = nullptr;
  if (root) anchor = co_await await_root(root);
  const auto open = [anchor = anchor.value_or(nullptr), is_root = !root, target = file->target, parked = file->parked,
                     opener = file->opener](OwnMount& mount, FileDescriptor& closed_later) -> Result<> {
    const auto begin = [&opener] { *opener = static_cast<std::uint32_t>(gettid()); };
    if (!is_root) begin();
    const int flags = O_RDONLY | O_NONBLOCK | (target.direct ? O_DIRECT : 0);
    Result<FileDescriptor> opened = is_root ? mount.open_root(begin) : mount.open(anchor.get(), target, flags);
    *opener = 0;
    TRY(FileDescriptor descriptor, std::move(opened));
    // A directory has no FLUSH, so its close cannot wait for a lock.
    if (is_root) return parked->park(descriptor.get());
    closed_later = std::move(descriptor);
    return parked->park(closed_later.get());
  };
  Result<> opened = result_of(anchor ? 0 : anchor.error().code());
  if (opened) opened = co_await run_until_not_refused<void>(others_, file->target.node, on_mount(mount_, open));
  // unblock_calls() may have opened the root meanwhile.
  if (file->state == KeptFile::State::opening) file->end_open(opened ? 0 : opened.error().code());
}

/// A thread that lacks only a CPU, or a reply of this server, is not blocked. Only wchan shows a request that the
/// server has yet to read, and some kernels leave wchan empty.
bool LinuxControl::is_asleep_elsewhere(const KeptFile& file) const {
  const std::uint32_t thread = *file.opener;
  if (thread == 0 || served_threads_.contains(thread) || corral::cpu_time_if_runnable(thread)) return false;
  const std::string function = first_line(fmt::format("/proc/self/task/{}/wchan", thread));
  return !function.contains("fuse_") && !function.starts_with("request_wait_answer");
}

Task<void> LinuxControl::keep_mount_busy() {
  const auto call = [](OwnMount& mount, FileDescriptor&) {
    mount.keep_busy_during_opens();
    return Result<>{};
  };
  static_cast<void>(co_await run<void>(peeks_, 0, on_mount(mount_, call)));
}

/// For an open that nobody waits for. `open` expires when that has returned.
Task<void> LinuxControl::keep_mount_busy_later(std::weak_ptr<void> open) {
  co_await loop_.executor().sleep_for(kLooksUntilBlocked * kBetweenLooksAtOpen);
  if (!open.expired()) co_await keep_mount_busy();
}

/// Returns an errno value. A blocked open continues, and serves the calls that come after its end.
Task<int> LinuxControl::await_open(KeptRef file, KeptRef root) {
  if (!mount_ || stopped_) co_return ENOTCONN;
  // An abandoned attempt may still park its file, so it is not repeated.
  if (file->state == KeptFile::State::closed && file->error != ENOTCONN)
    opening_.spawn(open_kept_file(file, std::move(root)));
  Executor& executor = loop_.executor();
  while (file->state == KeptFile::State::opening) {
    if (file->looks_asleep == kLooksUntilBlocked) co_return kBlockedOpen;
    const bool has_changed = co_await file->changed.wait_until(executor.now() + kBetweenLooksAtOpen);
    if (has_changed || executor.now() < file->next_look) continue;
    file->next_look = executor.now() + kBetweenLooksAtOpen;
    if (file->looks_asleep == kLooksUntilBlocked || !is_asleep_elsewhere(*file)) continue;
    // After the last look the application's call may return, and the application may unmount.
    if (file->looks_asleep + 1 == kLooksUntilBlocked) co_await keep_mount_busy();
    if (file->state != KeptFile::State::opening || file->looks_asleep == kLooksUntilBlocked) continue;
    if (++file->looks_asleep != kLooksUntilBlocked) continue;
    file->changed.notify_all();
    if (on_blocked_open) on_blocked_open(file->target.node);
  }
  co_return file->error;
}

/// The anchor for OwnMount::open(). A scanner may also delay or deny the open of a directory.
Task<Result<std::shared_ptr<ParkedFile>>> LinuxControl::await_root(KeptRef root) {
  const int error = co_await await_open(root, nullptr);
  if (error == 0) co_return root->parked;
  if (error == kBlockedOpen || error == EPERM) co_return nullptr;
  co_return fail(error);
}

template <class T>
Task<Result<T>> LinuxControl::with_file(HelperThreads& threads, Target target, int flags,
                                        std::function<Result<T>(int)> function) {
  if (target.descriptors == nullptr) {
    std::unique_ptr<Descriptors> for_this_call;
    target.descriptors = &for_this_call;
    Result<T> result = co_await with_file(threads, target, flags, std::move(function));
    for_this_call.reset();
    co_await await_closes();
    co_return result;
  }
  const Kept& kept = keep(target, flags == kKeptFile);
  // The owner may destroy `kept` during any wait.
  const KeptRef root = kept.root;
  const KeptRef file = flags == kKeptFile ? kept.file : nullptr;
  std::shared_ptr<ParkedFile> parked = file ? file->parked : nullptr;
  if (file) {
    CO_TRY_VOID(result_of(co_await await_open(file, root)));
  } else {
    CO_TRY(parked, co_await await_root(root));
  }
  const auto call = [parked, target, flags, function](OwnMount& mount, FileDescriptor& closed_later) -> Result<T> {
    TRY(FileDescriptor opened, flags == kKeptFile ? parked->borrow() : mount.open(parked.get(), target, flags));
    // An O_PATH descriptor has no FLUSH, so its close cannot wait for a lock.
    if (flags == O_PATH) return function(opened.get());
    closed_later = std::move(opened);
    return function(closed_later.get());
  };
  co_return co_await run_until_not_refused<T>(threads, target.node, on_mount(mount_, call));
}

Task<void> LinuxControl::open_ahead(Target target) {
  const Kept& kept = keep(target, true);
  // A failure is left to the call that needs the file.
  co_await await_open(kept.file, kept.root);
}

Task<Result<KernelControl::Seen>> LinuxControl::peek(Target target) {
  return with_file<Seen>(peeks_, target, O_PATH, [](int file) -> Result<Seen> {
    struct statx found{};
    if (statx(file, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_BASIC_STATS, &found) != 0) return fail(errno);
    return Seen{found.stx_size, {found.stx_mode, found.stx_uid, found.stx_gid}, found.stx_nlink};
  });
}

Task<Result<>> LinuxControl::refresh(Target target) {
  return with_file<void>(others_, target, O_PATH, [mount = mount_](int file) {
    const OwnMount::Calling calling(*mount, Origin::refresh);
    struct statx found{};
    return result_of(statx(file, "", AT_EMPTY_PATH | AT_STATX_FORCE_SYNC, STATX_SIZE, &found) != 0 ? errno : 0);
  });
}

Task<Result<>> LinuxControl::lock_inode(Target target) {
  const std::uint64_t abandons = abandons_;
  co_await barrier_turns_.acquire();
  const Mutex::Guard turn(&barrier_turns_);
  if (abandons != abandons_) co_return fail(ENOTCONN);
  co_return co_await with_file<void>(barriers_, target, O_PATH, [mount = mount_, &call = barrier_call_](int file) {
    const OwnMount::Calling calling(*mount, Origin::lock_inode);
    const int error = call.make(file);
    return result_of(error == kBarrierReply ? 0 : error);
  });
}

/// A failed walk is no error, because the server refuses the LOOKUPs that it does not need.
Task<Result<bool>> LinuxControl::revalidate(Target directory, std::string name, std::uint64_t inode) {
  return with_file<bool>(walks_, directory, O_PATH, [mount = mount_, name = std::move(name), inode](int parent) {
    constexpr int kUnchanged = AT_SYMLINK_NOFOLLOW | AT_STATX_DONT_SYNC;
    const FileDescriptor held(openat(parent, name.c_str(), O_PATH | O_NOFOLLOW | O_CLOEXEC));
    struct statx found{};
    if (!held || statx(held.get(), "", AT_EMPTY_PATH | kUnchanged, STATX_INO, &found) != 0) return false;
    if (found.stx_ino != inode) return true;
    const OwnMount::Calling calling(*mount, Origin::stale_walk);
    statx(parent, name.c_str(), kUnchanged, STATX_INO, &found);
    return false;
  });
}

Task<Result<>> LinuxControl::write_back(Target target, std::uint64_t end) {
  const auto length = static_cast<off_t>(end > std::uint64_t{INT64_MAX} ? 0 : end);
  return with_file<void>(others_, target, kKeptFile, [length](int file) {
    constexpr unsigned kAndWait = SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
    return result_of(sync_file_range(file, 0, length, kAndWait) != 0 ? errno : 0);
  });
}

Task<Result<bool>> LinuxControl::look_at_page(Target target, std::uint64_t offset, bool drop_first) {
  if (target.direct) co_return fail(EOPNOTSUPP);
  const auto look = [probe = probe_, offset, drop_first](int file) { return probe->look(file, offset, drop_first); };
  co_return co_await with_file<bool>(others_, target, kKeptFile, look);
}

Task<Result<bool>> LinuxControl::is_uptodate(Target target, std::uint64_t offset) {
  return look_at_page(target, offset, false);
}

Task<Result<bool>> LinuxControl::drop_if_unused(Target target, std::uint64_t offset) {
  CO_TRY(const bool stays, co_await look_at_page(target, offset, true));
  co_return !stays;
}

Task<Result<KernelControl::PagesLeft>> LinuxControl::drop_unused(Target target, ByteRange range) {
  return with_file<PagesLeft>(others_, target, kKeptFile, [probe = probe_, range, direct = target.direct](int file) {
    return direct ? PageProbe::drop_and_count(file, range) : probe->drop_unused(file, range);
  });
}

/// The kernel waits for the copies in the whole range of the call, and then sends a READ for the first segment. The
/// server fails that READ with EIO, so nothing is read, and all calls can share one buffer. The handle must be direct,
/// so the kept file does not serve. The caller has a time limit.
Task<Result<>> LinuxControl::pass_copies(Target target, std::uint64_t end) {
  const auto running = std::make_shared<char>();
  if (mount_) opening_.spawn(keep_mount_busy_later(running));
  co_return co_await with_file<void>(others_, target, O_RDONLY | O_NONBLOCK | O_DIRECT, [end](int file) {
    static std::array<char, std::size_t{1} << 20> buffer;
    const std::vector<iovec> segments(IOV_MAX, iovec{buffer.data(), buffer.size()});
    for (std::uint64_t offset = 0; offset < end; offset += IOV_MAX * buffer.size()) {
      const int error = preadv(file, segments.data(), IOV_MAX, static_cast<off_t>(offset)) < 0 ? errno : EPROTO;
      if (error != EIO) return result_of(error);
    }
    return Result<>{};
  });
}

Task<Result<>> LinuxControl::read_ahead(Target target, std::uint64_t offset) {
  return with_file<void>(others_, target, kKeptFile, [offset](int file) {
    return result_of(posix_fadvise(file, static_cast<off_t>(offset), 1, POSIX_FADV_WILLNEED));
  });
}

Task<void> LinuxControl::await_closes() {
  if (mount_) static_cast<void>(co_await run<void>(closer_, 0, [](FileDescriptor&) { return Result<>{}; }));
}

Task<Result<>> LinuxControl::unblock_calls() {
  if (mount_ && mount_->is_mounting_without_root()) co_return fail(EDEADLK, "an on-access scanner blocks the root");
  const KeptRef root = root_.lock();
  if (!root || root->state != KeptFile::State::opening) co_return Result<>{};
  const auto open = [parked = root->parked](OwnMount& mount, FileDescriptor&) -> Result<> {
    TRY(const FileDescriptor opened, mount.open_visible_root());
    return parked->park(opened.get());
  };
  const Result<> opened = co_await run_until_not_refused<void>(others_, root->target.node, on_mount(mount_, open));
  if (root->state != KeptFile::State::opening) co_return Result<>{};
  if (!opened) co_return std::unexpected(opened.error().within("opening the mount point"));
  root->end_open(0);
  co_return Result<>{};
}

KernelControl::Origin LinuxControl::origin(std::uint32_t thread) const {
  return mount_ ? mount_->origin(thread) : Origin::application;
}

bool LinuxControl::is_in_this_process(std::uint32_t thread) const {
  return thread != 0 && tgkill(getpid(), static_cast<pid_t>(thread), 0) == 0;
}

void LinuxControl::note_own_request(std::uint32_t thread, bool is_pending) {
  if (is_pending)
    served_threads_.insert(thread);
  else
    served_threads_.extract(thread);
}

Task<std::vector<std::uint32_t>> LinuxControl::find_elsewhere(std::vector<std::uint32_t> threads) {
  const auto look = [found = std::move(threads)](FileDescriptor&) mutable {
    std::erase_if(found, [](std::uint32_t thread) {
      return !sleeps_outside_fuse(thread) && !is_zombie_or_gone(thread, process_status(std::to_string(thread)));
    });
    return found;
  };
  co_return (co_await run<std::vector<std::uint32_t>>(others_, 0, look)).value_or(std::vector<std::uint32_t>());
}

Task<std::vector<std::byte>> LinuxControl::read_source(WritePart write) {
  const auto read = [write](FileDescriptor&) {
    std::vector<std::byte> bytes(write.part.end - write.part.begin);
    const std::uint64_t length = write.request.end - write.request.begin;
    if (!read_write_source(write.thread, write.request.begin, length, write.part.begin, bytes)) bytes.clear();
    return bytes;
  };
  co_return (co_await run<std::vector<std::byte>>(others_, 0, read)).value_or(std::vector<std::byte>());
}

std::optional<std::chrono::nanoseconds> LinuxControl::cpu_time_if_runnable(std::uint32_t thread) const {
  return corral::cpu_time_if_runnable(thread);
}

KernelControl::Fate LinuxControl::fate(std::uint32_t thread) const {
  // A thread outside this process's PID namespace has the ID 0.
  if (thread == 0) return Fate::alive;
  const std::string name = std::to_string(thread);
  const std::string status = process_status(name);
  if (is_zombie_or_gone(thread, status)) return Fate::exited;
  // A killed process waits for its AIO while it exits (exit_aio()).
  if (is_ending(name, status)) return shows_deadly_process_signal(status) ? Fate::killed : Fate::exited;
  return shows_fatal_signal(status) ? Fate::killed : Fate::alive;
}

std::uint32_t LinuxControl::process_of(std::uint32_t thread) const {
  return process_of_thread(thread);
}

bool LinuxControl::is_gone(std::uint32_t thread) const {
  return thread != 0 && has_exited(thread);
}

}  // namespace corral
