#include "fs/fuse/kernel/own_mount.h"

#include <array>
#include <cstring>

#include <fcntl.h>
#include <sched.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/async/helper_threads.h"
#include "base/mount_table.h"
#include "base/process/descriptor_message.h"
#include "fs/fuse/kernel/new_mount_api.h"

namespace corral {

namespace {
using ParkedMessage = DescriptorMessage<char, 1>;

Result<FileDescriptor> descriptor_or_error(long descriptor) {
  if (descriptor < 0) return fail(errno);
  return FileDescriptor(static_cast<int>(descriptor));
}

/// The handle has the layout of fuse_encode_fh() in fs/fuse/inode.c.
int open_fuse_handle(int anchor, KernelControl::Target target, int flags) {
  constexpr int kHandleType = 0x81;
  const std::array<std::uint32_t, 3> words{static_cast<std::uint32_t>(target.node >> 32),
                                           static_cast<std::uint32_t>(target.node), target.generation};
  alignas(file_handle) std::array<char, sizeof(file_handle) + sizeof(words)> memory{};
  auto* handle = reinterpret_cast<file_handle*>(memory.data());
  handle->handle_bytes = sizeof(words);
  handle->handle_type = kHandleType;
  std::memcpy(memory.data() + sizeof(file_handle), words.data(), sizeof(words));
  return open_by_handle_at(anchor, handle, flags | O_CLOEXEC);
}
}  // namespace

Result<FileDescriptor> mount_superblock(const SuperblockName& name, int fuse_device) {
  const bool is_plain = name.block_device.empty();
  const char* type = is_plain ? "fuse" : "fuseblk";
  MountParameters parameters{
      {"source", is_plain ? "corral" : name.block_device}, {"rootmode", "40000"}, {"user_id", "0"}, {"group_id", "0"}};
  if (fuse_device >= 0) parameters.emplace_back("fd", std::to_string(fuse_device));
  parameters.insert(parameters.end(), name.security_options.begin(), name.security_options.end());
  FileDescriptor mount = mount_detached(type, parameters);
  // The kernel refuses to change whether the superblock is read-only.
  if (!mount && errno == EBUSY) {
    parameters.emplace_back("ro", "");
    mount = mount_detached(type, parameters);
  }
  if (!mount) return fail(errno);
  return mount;
}

/// handle_to_path() in fs/fhandle.c checks the capability before it finds that a pipe has no handles.
Result<> check_file_handles() {
  const auto [reader, writer] = open_pipe();
  if (!reader) return fail(errno);
  const Result<FileDescriptor> opened = descriptor_or_error(open_fuse_handle(reader.get(), {}, O_PATH));
  if (opened || opened.error().code() == ESTALE) return {};
  return fail(opened.error().code(), "open_by_handle_at: {}", std::strerror(opened.error().code()));
}

Result<> ParkedFile::park(int file) {
  const std::lock_guard lock(mutex_);
  if (is_closed_ || socket_ >= 0) return {};
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0) return fail(errno);
  const FileDescriptor sender(ends[1]);
  if (!ParkedMessage{.descriptors = {file}}.send(sender.get())) {
    const FileDescriptor unused(ends[0]);
    return fail(errno);
  }
  socket_ = ends[0];
  return {};
}

/// Without a free descriptor, recvmsg(2) only truncates the control data (scm_detach_fds() in net/core/scm.c).
Result<FileDescriptor> ParkedFile::borrow() {
  const std::lock_guard lock(mutex_);
  if (socket_ < 0) return fail(ENOTCONN);
  const std::optional<ParkedMessage> parked = ParkedMessage::receive(socket_, MSG_PEEK);
  if (!parked) return fail(EMFILE);
  return FileDescriptor(parked->descriptors[0]);
}

void ParkedFile::close() {
  std::unique_lock lock(mutex_);
  is_closed_ = true;
  const FileDescriptor last(std::exchange(socket_, -1));
  lock.unlock();
}

/// The kernel names threads by their IDs in the mounter's PID namespace, which is this process's (fuse_get_req()).
OwnMount::Origin OwnMount::origin(std::uint32_t thread) {
  if (callers_ == 0) return Origin::application;
  const std::lock_guard lock(origins_mutex_);
  const auto found = origins_.find(thread);
  return found != origins_.end() ? found->second : Origin::application;
}

void OwnMount::set_origin(std::uint32_t thread, Origin origin) {
  const std::lock_guard lock(origins_mutex_);
  if (const auto found = origins_.find(thread); found != origins_.end()) found->second = origin;
}

OwnMount::Origin OwnMount::set_origin(Origin origin) {
  const auto thread = static_cast<std::uint32_t>(gettid());
  const std::lock_guard lock(origins_mutex_);
  const auto before = origins_.extract(thread);
  if (origin != Origin::application) origins_.emplace(thread, origin);
  callers_ = origins_.size();
  return before ? before.mapped() : Origin::application;
}

/// If the superblock is gone the kernel cannot make a new one, because the FUSE device is in use. Linux 5.10 checks for
/// the options before it looks for the superblock.
Result<FileDescriptor> OwnMount::detached_mount() {
  const std::lock_guard lock(mount_mutex_);
  if (shrinking_mount_) return descriptor_or_error(fcntl(shrinking_mount_.get(), F_DUPFD_CLOEXEC, 0));
  return fuse_device_.open_with([this](int fuse_device) { return mount_superblock(name_, fuse_device); });
}

Result<FileDescriptor> OwnMount::open_root(const std::function<void()>& before_open) {
  TRY(const FileDescriptor mount, detached_mount());
  before_open();
  return open_root_of(mount);
}

/// A bind mount of a subdirectory serves too, because a handle is not confined to its anchor's directory.
Result<FileDescriptor> OwnMount::open_visible_root() {
  const FileDescriptor visible = visible_mount();
  if (!visible) return fail(ENOENT);
  TRY(const FileDescriptor copy,
      descriptor_or_error(syscall(SYS_open_tree, visible.get(), "", kOpenTreeClone | O_CLOEXEC | AT_EMPTY_PATH)));
  return open_root_of(copy);
}

Result<FileDescriptor> OwnMount::open_root_of(const FileDescriptor& mount) {
  constexpr int kFlags = O_RDONLY | O_DIRECTORY | O_CLOEXEC;
  return open_watched(kFlags, [directory = mount.get()] { return openat(directory, ".", kFlags); });
}

/// A scanner is asked about every open without O_PATH, and only a fatal signal ends the wait for its reply
/// (fanotify_get_response() in fs/notify/fanotify/fanotify.c).
Result<FileDescriptor> OwnMount::open_watched(int flags, const std::function<int()>& open) {
  if ((flags & O_PATH) != 0) return descriptor_or_error(open());
  std::unique_lock lock(opens_mutex_);
  ++pending_opens_;
  lock.unlock();
  Result<FileDescriptor> file = descriptor_or_error(HelperThreads::open_unjoined(open));
  lock.lock();
  const std::shared_ptr<ParkedFile> busy = --pending_opens_ == 0 ? std::exchange(busy_mount_, nullptr) : nullptr;
  lock.unlock();
  if (busy) busy->close();
  return file;
}

/// The oldest mount of the superblock that no other one covers, or nothing. No scanner sees this open.
FileDescriptor OwnMount::visible_mount() const {
  for (const MountEntry& mount : read_mount_table()) {
    if (mount.device != name_.device) continue;
    FileDescriptor root(::open(mount.directory.c_str(), O_PATH | O_NOFOLLOW | O_CLOEXEC));
    struct statx found{};
    if (root && statx(root.get(), "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, 0, &found) == 0 &&
        makedev(found.stx_dev_major, found.stx_dev_minor) == name_.device)
      return root;
  }
  return FileDescriptor();
}

/// One mount is enough, because the superblock rightly outlives the unmount of the others.
void OwnMount::keep_busy_during_opens() {
  std::unique_lock lock(opens_mutex_);
  if (pending_opens_ == 0 || busy_mount_) return;
  const auto busy = busy_mount_ = std::make_shared<ParkedFile>();
  lock.unlock();
  if (const FileDescriptor mount = visible_mount(); mount && busy->park(mount.get())) return;
  lock.lock();
  if (busy_mount_ == busy) busy_mount_ = nullptr;
}

Result<FileDescriptor> OwnMount::open(ParkedFile* root, KernelControl::Target target, int flags) {
  const auto open_from = [&](int anchor) {
    return open_watched(flags, [anchor, target, flags] { return open_fuse_handle(anchor, target, flags); });
  };
  if (root != nullptr) {
    TRY(const FileDescriptor directory, root->borrow());
    return open_from(directory.get());
  }
  ++mounting_without_root_;
  Result<FileDescriptor> made = detached_mount();
  --mounting_without_root_;
  TRY(const FileDescriptor mount, std::move(made));
  if (unshare(CLONE_FS) != 0 || fchdir(mount.get()) != 0) return fail(errno);
  Result<FileDescriptor> file = open_from(AT_FDCWD);
  if (chdir("/") != 0) return fail(errno);
  return file;
}

/// A remount that changes nothing drops the unused dentries (reconfigure_super() in fs/super.c), and FUSE evicts an
/// inode with its last dentry. The remount locks the superblock and waits for write-back, which may wait for another
/// call. That call could not make a mount meanwhile, so it shares this one.
Result<> OwnMount::shrink() {
  TRY(FileDescriptor mount, detached_mount());
  TRY(const FileDescriptor context,
      descriptor_or_error(syscall(SYS_fspick, mount.get(), "", kPickEmptyPath | kPickCloseOnExec)));
  const auto swap_mount = [&] {
    const std::lock_guard lock(mount_mutex_);
    std::swap(shrinking_mount_, mount);
  };
  swap_mount();
  const int error = syscall(SYS_fsconfig, context.get(), kConfigReconfigure, nullptr, nullptr, 0) == 0 ? 0 : errno;
  swap_mount();
  return error == 0 ? Result<>{} : fail(error);
}

}  // namespace corral
