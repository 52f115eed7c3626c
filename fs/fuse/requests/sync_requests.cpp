#include "fs/fuse/requests/sync_requests.h"

#include <fcntl.h>
#include <linux/fs.h>

namespace corral {

namespace {
template <class T>
const T& arguments_of(const Message& request) {
  return *reinterpret_cast<const T*>(request.arguments().data());
}

/// The file or directory that the request changes, or 0. The other inodes of a directory operation commit with it.
std::uint64_t changed_node(const Message& request) {
  switch (request.header().opcode) {
    case FUSE_COPY_FILE_RANGE:
      return arguments_of<fuse_copy_file_range_in>(request).nodeid_out;
    case FUSE_IOCTL: {
      const std::uint32_t command = arguments_of<fuse_ioctl_in>(request).cmd;
      return command == FS_IOC_SETFLAGS || command == FS_IOC_FSSETXATTR ? request.header().nodeid : 0;
    }
    case FUSE_WRITE:
    case FUSE_FALLOCATE:
    case FUSE_SETATTR:
    case FUSE_SETXATTR:
    case FUSE_REMOVEXATTR:
    case FUSE_CREATE:
    case FUSE_MKNOD:
    case FUSE_MKDIR:
    case FUSE_SYMLINK:
    case FUSE_LINK:
    case FUSE_UNLINK:
    case FUSE_RMDIR:
    case FUSE_RENAME:
    case FUSE_RENAME2:
      return request.header().nodeid;
    default:
      return 0;
  }
}
}  // namespace

bool SyncRequests::owes_error(BlockNo inode, std::uint64_t handle) const {
  return context_.losses.any() && context_.losses.owes_error(context_.identity_of(inode), FileHandles::number(handle));
}

void SyncRequests::report_loss(Request& request, std::uint64_t handle) {
  const bool is_seen = context_.channel.has_caller(request.header().unique);
  // The next incarnation must not repeat the request, since it would succeed.
  context_.channel.stop_withholding(request.header().unique);
  context_.refuse(request, Error(EIO));
  if (is_seen)
    context_.losses.reported(context_.identity_of(context_.inode_of(request)), FileHandles::number(handle),
                             context_.handles.latest_number());
}

Task<void> SyncRequests::fsync(Request request) {
  const auto in = request.fixed<fuse_fsync_in>();
  const BlockNo inode = context_.inode_of(request);
  const std::uint64_t mark = context_.losses.writers().mark();
  FileOperations& files = context_.operations().files;
  const Result<> done = co_await (request.header().opcode == FUSE_FSYNCDIR
                                      ? files.fsync_directory(inode)
                                      : files.fsync(inode, (in.fsync_flags & FUSE_FSYNC_FDATASYNC) != 0));
  if (!done) co_return context_.refuse(request, done.error());
  context_.losses.writers().drop(inode, mark);
  if (owes_error(inode, in.fh)) co_return report_loss(request, in.fh);
  request.succeed();
}

Task<Result<>> SyncRequests::sync_volume() {
  const std::uint64_t mark = context_.losses.writers().mark();
  CO_TRY_VOID(co_await context_.operations().sync());
  context_.losses.writers().drop_all(mark);
  co_return Result<>{};
}

/// While this request waits, the host cannot unmount any filesystem that sync(2) has not reached yet. The written data
/// is durable, whichever node holds the locks by then.
Task<void> SyncRequests::sync_all(Request request) {
  request.regardless();
  if (const Result<> done = co_await sync_volume(); !done) co_return context_.refuse(request, done.error());
  LostChanges& losses = context_.losses;
  while (losses.may_owe_syncfs_error() && context_.channel.has_caller(request.header().unique)) {
    if (context_.caches.context().cut_off) co_return context_.refuse(request, Error(EIO));
    if (const std::optional<SyncCaller> caller = context_.control.sync_caller(request.header().pid)) {
      if (!losses.owes_syncfs_error(caller->process, caller->started)) break;
      context_.refuse(request, Error(EIO));
      if (caller->sees_error) losses.reported_to_syncfs(caller->process, caller->now);
      co_return;
    }
    co_await context_.executor.sleep_for(std::chrono::milliseconds(1));
  }
  request.succeed();
}

void SyncRequests::note_writer(const Message& request) {
  const BlockNo inode = context_.numbers.to_inode(changed_node(request));
  if (!context_.losses.is_unsynced(inode) || context_.filesystem == nullptr) return;
  const Time now = context_.executor.recent();
  LostWriters& writers = context_.losses.writers();
  const bool has_old_writers = !writers.empty() && now >= next_drop_;
  if (writers.empty() || has_old_writers) next_drop_ = now + 2 * context_.filesystem->volume().options.commit_interval;
  const auto* write = request.header().opcode == FUSE_WRITE ? &arguments_of<fuse_write_in>(request) : nullptr;
  const std::uint32_t thread = request.header().pid;
  if (write != nullptr && (write->write_flags & FUSE_WRITE_CACHE) != 0)
    note_mapper(inode, write->fh);
  else if (!writers.renew(inode, thread))
    writers.add(inode, thread, writer_of(thread, write));
  if (has_old_writers && !context_.caches.context().cut_off) context_.caches.context().spawn(drop_old_writers());
}

/// A direct write may be asynchronous, so its open has told more about the process.
CallerProcess SyncRequests::writer_of(std::uint32_t thread, const fuse_write_in* write) const {
  if (write == nullptr || (write->flags & O_DIRECT) == 0) return find_caller_process(thread, true);
  CallerProcess caller = find_caller_process(thread, false);
  const CallerProcess* opener = context_.losses.writers().opener_of(write->fh);
  if (opener != nullptr && opener->process == caller.process && opener->main_process == 0) caller.main_process = 0;
  return caller;
}

/// A file that changes all the time is never durable as a whole, and would keep its former writers for good.
Task<void> SyncRequests::drop_old_writers() {
  static_cast<void>(co_await sync_volume());
}

void SyncRequests::opened(std::uint64_t handle, std::uint32_t flags, std::uint32_t thread) {
  if (context_.settings.tracks_writers && ((flags & O_ACCMODE) == O_RDWR || (flags & O_DIRECT) != 0))
    context_.losses.writers().opened(handle, find_caller_process(thread, true));
}

void SyncRequests::note_mapper(BlockNo inode, std::uint64_t handle) {
  LostWriters& writers = context_.losses.writers();
  if (const CallerProcess* opener = writers.opener_of(handle)) writers.add(inode, opener->process, *opener);
}

void SyncRequests::lose_stores(BlockNo inode, std::uint64_t handle) {
  context_.losses.unsynced(context_.identity_of(inode));
  note_mapper(inode, handle);
}

}  // namespace corral
