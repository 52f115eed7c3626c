#include "fuse/attribute_requests.h"

#include <cstring>

#include <linux/fs.h>
#include <sys/ioctl.h>
#include <sys/xattr.h>

#include "fuse/caller_syscall.h"

namespace corral {

namespace {
template <class T>
std::vector<std::byte> bytes_of(const T& value) {
  auto bytes = std::as_bytes(std::span(&value, 1));
  return {bytes.begin(), bytes.end()};
}

template <class T>
Result<T> value_of(std::span<const std::byte> bytes) {
  T value;
  if (bytes.size() < sizeof(value)) return fail(EINVAL);
  std::memcpy(&value, bytes.data(), sizeof(value));
  return value;
}
}  // namespace

Task<void> AttributeRequests::get_attributes(Request request) {
  const BlockNo inode = context_.inode_of(request);
  const bool is_refresh = context_.caches.ends().may_be_endless(inode) && is_of_this_process(request.header().pid);
  if (is_refresh) co_return co_await tell_size(std::move(request));
  if (context_.caches.promises().in_doubt(inode)) {
    const Result<> confirmed = co_await context_.caches.promises().confirm(inode);
    if (!confirmed) co_return context_.refuse(request, confirmed.error());
  }
  // With a handle asks lseek(2) to the end, if it is not known. That has the inode's lock.
  const bool has_lock = (request.fixed<fuse_getattr_in>().getattr_flags & FUSE_GETATTR_FH) != 0;
  Result<Attributes> attributes;
  if (!has_lock && context_.caches.ends().may_mistake_end(inode)) {
    // With the glock at hand it takes no long time.
    attributes = co_await context_.attributes_as_for_reading(inode);
    if (attributes) co_await context_.settle_size(inode, KernelEnds::Waiting::attributes);
  }
  // The thread that drops pages may wait for a READ that waits until the kernel knows the end.
  const bool any_size_is_better = context_.caches.ends().may_be_endless(inode);
  do {
    if (!any_size_is_better) co_await context_.caches.pages().data_dropped(inode);
    attributes = co_await context_.operations().attributes.get(inode);
  } while (!any_size_is_better && context_.caches.pages().is_dropping(inode));
  if (!attributes) co_return context_.refuse(request, attributes.error());
  if (has_lock) context_.caches.told_reader(inode);
  Validity validity;
  if (has_lock || !context_.caches.ends().may_mistake_end(inode))
    validity.attributes_seconds = context_.caches.attributes_seconds(inode, request.begun());
  else
    context_.channel.invalidate_attributes(
        request.header().nodeid);  // The kernel shows the answer, and ignores it otherwise.
  request.succeed_with(encode_attribute_answer(*attributes, context_.block_size, validity));
}

/// The answer to KernelView::File::refresh(). Processes that write to the file wait for it, and cannot be killed
/// meanwhile. So it waits for other nodes for a moment only.
Task<void> AttributeRequests::tell_size(Request request) {
  const BlockNo inode = context_.inode_of(request);
  context_.caches.ends().asked_for_size(inode);
  work_.spawn(call_off_later(request.header().unique));
  const Result<Attributes> attributes = co_await context_.attributes_as_for_reading(inode);
  if (!attributes) co_return context_.refuse(request, attributes.error());
  context_.caches.ends().tell_size(inode);
  if (request.header().opcode == FUSE_SETATTR) context_.caches.pages().note_writer_answered(inode);
  request.succeed_with(encode_attribute_answer(*attributes, context_.block_size, Validity{}));
}

Task<void> AttributeRequests::call_off_later(std::uint64_t unique) {
  constexpr Duration kLongestRefresh = std::chrono::milliseconds(20);
  co_await context_.loop.executor().sleep_for(kLongestRefresh);
  running_.call_off(unique);
}

Task<void> AttributeRequests::set_attributes(Request request) {
  auto in = request.fixed<fuse_setattr_in>();
  if (context_.caches.shared() && is_refresh(in, request.header().pid))
    co_return co_await tell_size(std::move(request));
  AttributeChange change = decode_change(in, context_.loop.clock().wall());
  change.size_meant_for = files_.cut_after_failed_write(request);
  // After a failed write the kernel cuts the file off at the end that it knows. Where it takes the file for endless,
  // that is refused: no process hears of the error.
  if (context_.caches.shared() && change.size_bytes.value_or(0) >= Channel::kEndless)
    co_return context_.refuse(request, Error(EFBIG));
  // The kernel asks for nothing when it only wants setuid and setgid cleared (a write, a chown to the same owner).
  if (in.valid == 0) change.kill_set_ids = true;
  const bool depends_on_caller = change.uid || change.gid || change.kill_set_ids;
  const Caller caller = depends_on_caller ? caller_of(request, 0) : Caller{};
  Result<Attributes> changed =
      co_await context_.operations().attributes.set(context_.inode_of(request), change, caller);
  const KernelCaches::Stamp stamp = context_.caches.now();
  if (changed) {
    if (Result<> stable = co_await context_.stable_names(context_.inode_of(request)); !stable)
      changed = std::unexpected(std::move(stable).error());
  }
  if (!changed) co_return context_.refuse(request, changed.error());
  Validity validity;
  if (context_.caches.fresh(stamp) && !context_.caches.must_ask_again(*changed))
    validity.attributes_seconds =
        context_.caches.attributes_seconds(context_.inode_of(request), context_.loop.executor().now());
  changed->size_bytes = context_.caches.size_to_tell(context_.inode_of(request), changed->size_bytes, stamp);
  context_.caches.pages().note_writer_answered(context_.inode_of(request));
  request.succeed_with(encode_attribute_answer(*changed, context_.block_size, validity));
}

Task<void> AttributeRequests::get_xattr(Request request) {
  auto in = request.fixed<fuse_getxattr_in>();
  std::string name(request.name(sizeof(in)));
  if (is_of_overlay(name)) context_.caches.note_overlay();
  const bool idle_label = name == "security.selinux" && !context_.settings.selinux;
  Result<std::vector<std::byte>> value =
      co_await context_.operations().attributes.get_xattr(context_.inode_of(request), std::move(name));
  if (!value && value.error().code() == ENODATA && idle_label) co_return context_.refuse(request, Error(EOPNOTSUPP));
  if (!value) co_return context_.refuse(request, value.error());
  context_.answer_bytes(request, in.size, *value);
}

Task<void> AttributeRequests::list_xattr(Request request) {
  auto in = request.fixed<fuse_getxattr_in>();
  Result<std::vector<std::string>> names =
      co_await context_.operations().attributes.list_xattr(context_.inode_of(request));
  if (!names) co_return context_.refuse(request, names.error());
  std::string all;
  for (const std::string& name : *names) {
    // Trusted attributes are the administrator's; reading them the kernel refuses by itself, naming them it does not.
    if (name.starts_with("trusted.") && caller_of(request, 0).uid != 0) continue;
    all.append(name).push_back('\0');
  }
  context_.answer_bytes(request, in.size, std::as_bytes(std::span(all)));
}

Task<void> AttributeRequests::set_xattr(Request request) {
  const std::size_t fixed_bytes = set_xattr_bytes(context_.agreed);
  fuse_setxattr_in in{};
  std::memcpy(&in, request.arguments().data(), fixed_bytes);
  std::string name(request.name(fixed_bytes));
  std::span<const std::byte> value = request.rest(fixed_bytes + name.size() + 1);
  if (value.size() != in.size) co_return context_.refuse(request, Error(EIO));
  SetMode mode = in.flags == XATTR_CREATE    ? SetMode::create
                 : in.flags == XATTR_REPLACE ? SetMode::replace
                                             : SetMode::create_or_replace;
  bool kill_setgid = (in.setxattr_flags & FUSE_SETXATTR_ACL_KILL_SGID) != 0;
  Result<> done = co_await context_.operations().attributes.set_xattr(context_.inode_of(request), std::move(name),
                                                                      {value.begin(), value.end()}, mode, kill_setgid);
  co_await context_.answer_changed(std::move(request), std::move(done));
}

Task<void> AttributeRequests::remove_xattr(Request request) {
  Result<> done =
      co_await context_.operations().attributes.remove_xattr(context_.inode_of(request), std::string(request.name(0)));
  co_await context_.answer_changed(std::move(request), std::move(done));
}

namespace {
/// XFS_IOC_GOINGDOWN (fs/xfs/libxfs/xfs_fs.h), which ext4 and others have as well, and its XFS_FSOP_GOING_FLAGS_*.
constexpr std::uint32_t kShutDown = _IOR('X', 125, std::uint32_t);
constexpr std::uint32_t kWriteAll = 0;
constexpr std::uint32_t kWriteLog = 1;
constexpr std::uint32_t kWriteNothing = 2;
}  // namespace

Task<Result<std::vector<std::byte>>> AttributeRequests::run_control(BlockNo inode, std::uint32_t command,
                                                                    std::span<const std::byte> in, Caller caller) {
  switch (command) {
    case FS_IOC_GETFLAGS: {
      CO_TRY(std::uint32_t flags, co_await context_.operations().attributes.get_flags(inode));
      co_return bytes_of(flags);
    }
    case FS_IOC_SETFLAGS: {
      CO_TRY(std::uint32_t flags, value_of<std::uint32_t>(in));
      CO_TRY_VOID(co_await context_.operations().attributes.set_flags(inode, flags, caller));
      context_.channel.invalidate_attributes(context_.numbers.to_node(inode));
      co_return std::vector<std::byte>();
    }
    case FS_IOC_FSGETXATTR: {
      CO_TRY(std::uint32_t flags, co_await context_.operations().attributes.get_flags(inode));
      fsxattr extended{};
      extended.fsx_xflags = encode_extended_flags(flags);
      co_return bytes_of(extended);
    }
    case FS_IOC_FSSETXATTR: {
      CO_TRY(fsxattr wanted, value_of<fsxattr>(in));
      CO_TRY(std::uint32_t flags, co_await context_.operations().attributes.get_flags(inode));
      CO_TRY(flags, decode_extended_flags(wanted, flags));
      CO_TRY_VOID(co_await context_.operations().attributes.set_flags(inode, flags, caller));
      context_.channel.invalidate_attributes(context_.numbers.to_node(inode));
      co_return std::vector<std::byte>();
    }
    case FS_IOC_GETFSLABEL: {
      std::array<char, FSLABEL_MAX> label{};
      std::string table = context_.filesystem->superblock().lock_table;
      std::copy_n(table.begin(), std::min(table.size(), label.size() - 1), label.begin());
      co_return bytes_of(label);
    }
    case FITRIM: {
      if (caller.uid != 0) co_return fail(EPERM);
      CO_TRY(fstrim_range range, value_of<fstrim_range>(in));
      CO_TRY(range.len, co_await context_.operations().trim(range.start, range.len, range.minlen));
      co_return bytes_of(range);
    }
    default:
      co_return fail(ENOTTY);
  }
}

/// As at a power cut, but that some of what is in memory may be written first. The process' number for how stands in
/// its own memory: the command says that it is written there (_IOR), so the kernel does not send it (fuse_do_ioctl()).
Task<void> AttributeRequests::shut_down(Request request, std::uint64_t how_at) {
  if (caller_of(request, 0).uid != 0) co_return context_.refuse(request, Error(EPERM));
  const std::optional<std::uint32_t> how = read_memory(request.header().pid, how_at);
  if (!how) co_return context_.refuse(request, Error(EFAULT));
  if (*how > kWriteNothing) co_return context_.refuse(request, Error(EINVAL));
  Volume& volume = context_.filesystem->volume();
  if (*how == kWriteAll) static_cast<void>(co_await context_.operations().sync());
  if (*how == kWriteLog && volume.journal != nullptr) static_cast<void>(co_await volume.journal->flush());
  volume.withdraw(Error(EIO, fmt::format("process {} has shut the filesystem down", request.header().pid)));
  request.regardless();
  request.succeed_with(fuse_ioctl_out{});
}

Task<void> AttributeRequests::control(Request request) {
  auto in = request.fixed<fuse_ioctl_in>();
  if (in.cmd == kShutDown) co_return co_await shut_down(std::move(request), in.arg);
  std::span<const std::byte> argument = request.rest(sizeof(in));
  if (argument.size() < in.in_size) co_return context_.refuse(request, Error(EIO));
  Caller caller = caller_of(request, 0);
  // A kernel that maps ids has looked whether the process may change flags (vfs_fileattr_set()), and knows better.
  const bool changes_flags = in.cmd == FS_IOC_SETFLAGS || in.cmd == FS_IOC_FSSETXATTR;
  if (changes_flags && request.header().uid == protocol::kUnknownId) caller.uid = 0;
  Result<std::vector<std::byte>> out =
      co_await run_control(context_.inode_of(request), in.cmd, argument.first(in.in_size), caller);
  if (!out) co_return context_.refuse(request, out.error());
  // The kernel insists on the size that it named.
  out->resize(in.out_size);
  request.succeed_with_head(fuse_ioctl_out{}, *out);
}

Task<void> AttributeRequests::get_volume_figures(Request request) {
  Result<Operations::Statistics> figures = co_await context_.operations().statistics();
  if (!figures) co_return context_.refuse(request, figures.error());
  fuse_statfs_out out{};
  out.st.blocks = figures->blocks;
  out.st.bfree = figures->free_blocks;
  out.st.bavail = figures->free_blocks;
  out.st.files = figures->inodes;
  out.st.ffree = figures->free_inodes;
  out.st.bsize = figures->block_size_bytes;
  out.st.frsize = figures->block_size_bytes;
  out.st.namelen = figures->name_max_bytes;
  request.succeed_with(out);
}

}  // namespace corral
