#include "fs/fuse/requests/attribute_requests.h"

#include <cstring>

#include <linux/capability.h>
#include <linux/fs.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#include "fs/fuse/kernel/caller_syscall.h"
#include "fs/fuse/requests/durability.h"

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
  KernelCaches& caches = context_.caches;
  const KernelControl::Origin origin = context_.control.origin(request.header().pid);
  if (origin == KernelControl::Origin::stale_walk) {
    context_.control.note_repeated_walk(request.header().pid);
    co_return request.fail(ESTALE);
  }
  if (origin == KernelControl::Origin::refresh)
    if (auto file = caches.active_file(inode)) co_return co_await reply_to_refresh(std::move(request), std::move(file));
  // This process's own calls rely on no dentry, and must not wait for each other.
  const bool is_own = origin != KernelControl::Origin::application;
  if (!is_own && caches.leases().is_closed(inode)) {
    const Result<> passed = co_await caches.leases().pass_gate(inode, request.header().pid);
    if (!passed) co_return context_.refuse(request, passed.error());
  }
  Result<Attributes> attributes = co_await context_.operations().attributes.get(inode);
  const bool has_handle = (request.fixed<fuse_getattr_in>().getattr_flags & FUSE_GETATTR_FH) != 0;
  // No stat(2) passes a handle.
  const auto file = attributes && !is_own && !has_handle && caches.tracks_files() ? caches.active_file(inode) : nullptr;
  std::optional<std::uint64_t> i_size;
  if (file && file->size().may_lag_behind(attributes->size_bytes, request.header().pid)) {
    i_size = co_await file->size().look();
    attributes = co_await context_.operations().attributes.get(inode);
  }
  if (attributes && !is_own && caches.needs_preparing(*attributes))
    attributes = co_await caches.prepare(*attributes, has_handle);
  if (!attributes) co_return context_.refuse(request, attributes.error());
  Validity validity{.attributes = std::chrono::seconds(caches.tell(*attributes, i_size))};
  if (S_ISDIR(attributes->mode) && caches.context().grants_leases)
    validity.attributes = caches.leases().attribute_timeout(inode);
  request.succeed_with(encode_attribute_answer(*attributes, context_.volume.block_size, validity));
}

Task<void> AttributeRequests::reply_to_refresh(Request request, std::shared_ptr<CachedFile> file) {
  const Result<Attributes> attributes = co_await file->size().attributes_for_refresh(context_.caches.links());
  if (!attributes) co_return context_.refuse(request, attributes.error());
  request.succeed_with(encode_attribute_answer(*attributes, context_.volume.block_size, Validity{}));
}

Task<Result<Attributes>> AttributeRequests::change_inode(const Request& request, const AttributeChange& change,
                                                         const Caller& caller) {
  const BlockNo inode = context_.inode_of(request);
  const std::shared_ptr<CachedFile> file = context_.caches.active_file(inode);
  // A store to a mapping sets the mtime when it is written back, unless the kernel keeps the times itself.
  if (file && change.mtime && !change.size_bytes && (context_.agreed & FUSE_WRITEBACK_CACHE) == 0)
    CO_TRY_VOID(co_await file->write_back_all_stores());
  const Result<Attributes> changed = co_await context_.operations().attributes.set(inode, change, caller);
  if (file && change.size_bytes) file->direct_writers().grown_to = 0;
  CO_TRY_VOID(changed);
  CO_TRY_VOID(co_await make_durable(context_, request));
  co_return changed;
}

/// A regular file on a mount that tracks files.
Task<Result<Attributes>> AttributeRequests::change_file(const Request& request, FileChange& file_change,
                                                        const AttributeChange& change, const Caller& caller) {
  CachedFile& file = file_change.file();
  if (!change.size_bytes) co_return co_await change_inode(request, change, caller);
  CO_TRY(const std::uint64_t before, co_await file_change.begin_truncate(*change.size_bytes));
  file.size().observe(before);
  // EINTR makes the kernel invalidate the attributes. No application sees it.
  if (files_.undoes_failed_write(request) && *change.size_bytes < before && file.size().was_resized_elsewhere())
    co_return fail(EINTR);
  Result<Attributes> changed = co_await change_inode(request, change, caller);
  // A truncate that fails halfway has still set the size.
  const Result<Attributes> after = changed ? changed : co_await file.attributes();
  if (after) file_change.resized(before, after->size_bytes);
  co_return changed;
}

Task<void> AttributeRequests::set_attributes(Request request) {
  const auto in = request.fixed<fuse_setattr_in>();
  const BlockNo inode = context_.inode_of(request);
  const std::shared_ptr<CachedFile> file = context_.caches.tracked_file(inode);
  if (context_.control.origin(request.header().pid) == KernelControl::Origin::lock_inode) {
    if (file) co_await file->lock().hold_barrier(request.header().unique);
    co_return request.fail(KernelControl::kBarrierReply);
  }
  AttributeChange change = decode_change(in, context_.executor.clock().wall());
  // The kernel sends an empty SETATTR just to clear setuid and setgid (on a write, or a chown to the same owner).
  if (in.valid == 0) change.kill_set_ids = true;
  const bool depends_on_caller = change.uid || change.gid || change.kill_set_ids;
  const Caller caller = depends_on_caller ? caller_of(request, 0) : Caller{};
  const KernelCaches::Stamp stamp = context_.caches.now();
  Result<Attributes> changed;
  bool is_current = true;
  if (file) {
    const auto kind = change.size_bytes ? InodeLock::Kind::truncate : InodeLock::Kind::attributes;
    const bool shrinks = change.size_bytes && *change.size_bytes < file->known().size.high();
    FileChange file_change(
        file,
        InodeLock::Holder{.unique = request.header().unique, .kind = kind, .locked_page = {}, .shrinks = shrinks});
    changed = co_await change_file(request, file_change, change, caller);
    if (changed) {
      changed = co_await file_change.finish_with_attributes();
      is_current = !file_change.tells_former_size();
    } else {
      co_await file_change.finish(0, true, false);
      // Another node's notice may have relied on this reply.
      if (change.size_bytes && file->handles().all != 0) file->size().settle_in_background();
    }
  } else {
    changed = co_await change_inode(request, change, caller);
  }
  if (!changed) co_return context_.refuse(request, changed.error());
  const std::uint64_t seconds = context_.caches.tell_unconditionally(*changed, stamp);
  const Validity validity{.attributes = std::chrono::seconds(is_current ? seconds : 0)};
  request.succeed_with(encode_attribute_answer(*changed, context_.volume.block_size, validity));
}

Task<void> AttributeRequests::get_xattr(Request request) {
  auto in = request.fixed<fuse_getxattr_in>();
  std::string name(request.name(sizeof(in)));
  // Audit adds this request to each lookup of the mount point, and umount(8) must not wait for a recovery.
  if (request.header().nodeid == FUSE_ROOT_ID && name == "security.capability" && in.size == XATTR_CAPS_SZ &&
      !co_await context_.filesystem->recovery_work().is_root_available())
    co_return request.fail(EACCES);
  const bool idle_label = name == "security.selinux" && !context_.settings.selinux;
  Result<std::vector<std::byte>> value =
      co_await context_.operations().attributes.get_xattr(context_.inode_of(request), std::move(name));
  context_.caches.tell_xattr(context_.inode_of(request));
  if (!value && value.error().code() == ENODATA && idle_label) co_return context_.refuse(request, Error(EOPNOTSUPP));
  if (!value) co_return context_.refuse(request, value.error());
  context_.reply_bytes(request, in.size, *value);
}

Task<void> AttributeRequests::list_xattr(Request request) {
  auto in = request.fixed<fuse_getxattr_in>();
  Result<std::vector<std::string>> names =
      co_await context_.operations().attributes.list_xattr(context_.inode_of(request));
  if (!names) co_return context_.refuse(request, names.error());
  std::string all;
  for (const std::string& name : *names) {
    // Only root may see trusted xattrs. The kernel denies reading them, but does not filter them from a listing.
    if (name.starts_with("trusted.") && caller_of(request, 0).uid != 0) continue;
    all.append(name).push_back('\0');
  }
  context_.reply_bytes(request, in.size, std::as_bytes(std::span(all)));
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
  co_await reply_when_durable(context_, std::move(request), std::move(done));
}

Task<void> AttributeRequests::remove_xattr(Request request) {
  Result<> done =
      co_await context_.operations().attributes.remove_xattr(context_.inode_of(request), std::string(request.name(0)));
  co_await reply_when_durable(context_, std::move(request), std::move(done));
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

/// Acts like a power failure, except that some cached data may be written first. The flags are read from the caller's
/// memory: the ioctl is declared as output (_IOR), so the kernel does not send its argument (fuse_do_ioctl()).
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
  // A kernel with idmapped mounts has already checked the permission (vfs_fileattr_set()), and its check is
  // authoritative.
  const bool changes_flags = in.cmd == FS_IOC_SETFLAGS || in.cmd == FS_IOC_FSSETXATTR;
  if (changes_flags && request.header().uid == protocol::kUnknownId) caller.uid = 0;
  Result<std::vector<std::byte>> out =
      co_await run_control(context_.inode_of(request), in.cmd, argument.first(in.in_size), caller);
  if (!out) co_return context_.refuse(request, out.error());
  if (const Result<> stable = co_await make_durable(context_, request); !stable)
    co_return context_.refuse(request, stable.error());
  // The kernel requires exactly the size that it requested.
  out->resize(in.out_size);
  request.succeed_with_head(fuse_ioctl_out{}, *out);
}

Task<void> AttributeRequests::get_volume_figures(Request request) {
  Result<Operations::Statistics> figures = co_await context_.operations().statistics(context_.inode_of(request));
  if (!figures) co_return context_.refuse(request, figures.error());
  fuse_statfs_out out{};
  out.st.blocks = figures->blocks;
  out.st.bfree = figures->free_blocks;
  out.st.bavail = figures->available_blocks;
  out.st.files = figures->inodes;
  out.st.ffree = figures->free_inodes;
  out.st.bsize = figures->block_size_bytes;
  out.st.frsize = figures->block_size_bytes;
  out.st.namelen = figures->name_max_bytes;
  request.succeed_with(out);
}

}  // namespace corral
