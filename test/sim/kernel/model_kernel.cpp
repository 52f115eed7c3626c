#include "test/sim/kernel/model_kernel.h"

#include <fcntl.h>
#include <linux/falloc.h>
#include <sys/stat.h>
#include <unistd.h>

namespace corral::sim {

ModelKernel::ModelKernel(Executor& executor, Trace& trace, std::string host, Random random,
                         const KernelRules& the_rules)
    : rules(the_rules),
      threads{.executor = executor, .trace = trace, .host = std::move(host), .random = random},
      connection(threads),
      inode(threads, connection, rules),
      pages(inode),
      directory_lock(executor) {
  connection.on_invalidate = [this](std::uint64_t node) {
    if (node != inode.node || !inode.present) return node == FUSE_ROOT_ID || other_inodes.contains(node);
    inode.invalidate_attributes();
    return true;
  };
}

Task<Result<Connection::Reply>> ModelKernel::ask(Thread& thread, std::uint32_t opcode, std::string arguments) {
  Connection::Reply reply =
      co_await connection.call(thread, {.opcode = opcode, .node = inode.node, .arguments = std::move(arguments)});
  if (reply.error != 0) co_return fail(reply.error);
  co_return reply;
}

Task<Result<>> ModelKernel::mount(Thread& thread) {
  const std::uint64_t flags = ~std::uint64_t{0} & ~(rules.maps_direct_handles ? 0 : protocol::kDirectIoAllowMmap);
  fuse_init_in in{};
  in.major = protocol::kMajor;
  in.minor = rules.minor;
  in.flags = static_cast<std::uint32_t>(flags);
  in.flags2 = static_cast<std::uint32_t>(flags >> 32);
  CO_TRY(const Connection::Reply reply, co_await ask(thread, FUSE_INIT, wire(in)));
  const auto out = reply.as<fuse_init_out>();
  // The model follows the paths that these flags choose, and no others.
  constexpr std::uint32_t kAssumed = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_EXPLICIT_INVAL_DATA;
  constexpr std::uint32_t kExcluded = FUSE_WRITEBACK_CACHE | FUSE_AUTO_INVAL_DATA | FUSE_ATOMIC_O_TRUNC;
  if ((out.flags & (kAssumed | kExcluded)) != kAssumed) co_return fail(EPROTO, "the model lacks these INIT flags");
  connection.set_max_background(out.max_background);
  co_return Result<>{};
}

Task<void> ModelKernel::unmount() {
  while (inode.users != 0 || server_keeps_descriptors() || !connection.is_idle())
    co_await threads.executor.sleep_for(std::chrono::milliseconds(10));
  evict_inode();
  connection.submit({.opcode = FUSE_DESTROY});
}

/// fuse_evict_inode()
void ModelKernel::evict_inode() {
  if (!inode.present || inode.users != 0) return;
  threads.trace.line(threads.host, "inode", "is evicted");
  inode.present = false;
  pages.clear();
  const fuse_forget_in in{.nlookup = std::exchange(inode.lookups, 0)};
  connection.submit({.opcode = FUSE_FORGET, .node = inode.node, .arguments = wire(in)});
}

/// fuse_dentry_revalidate() and fuse_lookup(). The caller has an InodeUse.
Task<Result<>> ModelKernel::walk_path(Thread& thread) {
  Mutex::Guard directory;
  if (!inode.present) directory = co_await directory_lock.lock();
  if (inode.present && threads.executor.now() < dentry_valid_until_) co_return Result<>{};
  const std::uint64_t version = inode.last_version;
  const Connection::Reply reply = co_await connection.call(
      thread, {.opcode = FUSE_LOOKUP, .node = FUSE_ROOT_ID, .arguments = std::string(kFileName) + '\0'});
  const auto entry = reply.as<fuse_entry_out>();
  if (entry.nodeid == 0) co_return fail(reply.error != 0 ? reply.error : ENOENT);
  co_await take_entry(thread, entry, version);
  dentry_valid_until_ = threads.executor.now() + std::chrono::seconds(entry.entry_valid);
  co_return Result<>{};
}

/// fuse_iget()
Task<void> ModelKernel::take_entry(Thread& thread, fuse_entry_out entry, std::uint64_t version) {
  if (!std::exchange(inode.present, true)) {
    inode.node = entry.nodeid;
    inode.version = 0;
    inode.stale = KernelInode::kAll;
    inode.mode = entry.attr.mode;
    inode.set_size(entry.attr.size, "a new inode");
    co_await thread.step("give the new inode its attributes");
  }
  ++inode.lookups;
  co_await change_attributes(thread, entry.attr, entry.attr_valid, version);
}

/// fuse_change_attributes()
Task<void> ModelKernel::change_attributes(Thread& thread, fuse_attr attributes, std::uint64_t valid_seconds,
                                          std::uint64_t version) {
  if ((version != 0 && inode.version > version) || inode.size_unstable)
    co_return thread.note("discards attributes with size {}", attributes.size);
  inode.take_attributes(attributes, valid_seconds);
  if (attributes.size == inode.size) co_return;
  inode.set_size(attributes.size, "an attribute reply");
  co_await pages.truncate(thread, {.begin = attributes.size});
}

Task<Result<std::uint64_t>> ModelKernel::get_attributes(Thread& thread, FileRef file) {
  const std::uint64_t version = inode.last_version;
  const fuse_getattr_in in{.getattr_flags = file ? FUSE_GETATTR_FH : 0U, .dummy = 0, .fh = file ? file->handle : 0};
  CO_TRY(const Connection::Reply reply, co_await ask(thread, FUSE_GETATTR, wire(in)));
  const auto out = reply.as<fuse_attr_out>();
  co_await change_attributes(thread, out.attr, out.attr_valid, version);
  co_return out.attr.size;
}

/// fuse_update_get_attr()
Task<Result<std::uint64_t>> ModelKernel::update_attributes(Thread& thread, FileRef file, unsigned wanted) {
  co_await thread.step("check the cached attributes");
  if (inode.must_ask_for(wanted)) co_return co_await get_attributes(thread, file);
  co_await thread.step("use the cached attributes");
  co_return inode.size;
}

Task<Result<>> ModelKernel::set_attributes(Thread& thread, fuse_setattr_in in) {
  const Mutex::Guard lock = co_await inode.lock(thread);
  co_return co_await set_attributes_locked(thread, in);
}

Task<Result<>> ModelKernel::set_attributes_locked(Thread& thread, fuse_setattr_in in) {
  const bool truncates = (in.valid & FATTR_SIZE) != 0;
  if (truncates) {
    co_await pages.stop_write_back(thread);
    inode.size_unstable = true;
  }
  const std::uint64_t version = inode.last_version;
  const Result<Connection::Reply> reply = co_await ask(thread, FUSE_SETATTR, wire(in));
  const std::uint64_t old_size = inode.size;
  if (reply) {
    const auto out = reply->as<fuse_attr_out>();
    inode.take_attributes(out.attr, rules.expires_late_setattr && inode.version > version ? 0 : out.attr_valid);
    inode.set_size(out.attr.size, "SETATTR");
  } else if (reply.error().code() == EINTR) {
    inode.stale = KernelInode::kAll;
  }
  if (truncates) pages.resume_write_back();
  if (const std::uint64_t size = inode.size; size != old_size) {
    if (rules.zeroes_past_old_size && size > old_size) co_await pages.truncate(thread, {old_size, size});
    co_await pages.truncate(thread, {.begin = size});
    co_await pages.invalidate(thread, {});
  }
  co_await thread.step("end the SETATTR");
  inode.size_unstable = false;
  if (!reply) co_return std::unexpected(reply.error());
  co_return Result<>{};
}

Task<Result<FileRef>> ModelKernel::open(Thread& thread, std::uint32_t flags) {
  const InodeUse use(inode);
  CO_TRY_VOID(co_await walk_path(thread));
  co_return co_await open_inode(thread, flags);
}

/// fuse_permission() and fuse_open()
Task<Result<FileRef>> ModelKernel::open_inode(Thread& thread, std::uint32_t flags) {
  CO_TRY_VOID(co_await update_attributes(thread, nullptr, KernelInode::kMode));
  CO_TRY(const Connection::Reply reply,
         co_await ask(thread, FUSE_OPEN, wire(fuse_open_in{.flags = flags, .open_flags = 0})));
  const auto out = reply.as<fuse_open_out>();
  ++inode.users;
  const FileRef file =
      std::make_shared<OpenFile>(OpenFile{.handle = out.fh,
                                          .flags = flags,
                                          .direct = (out.open_flags & FOPEN_DIRECT_IO) != 0,
                                          .parallel = (out.open_flags & protocol::kOpenParallelWrites) != 0,
                                          .no_flush = rules.skips_flush && (out.open_flags & FOPEN_NOFLUSH) != 0,
                                          .address = threads.open_files.allocate()});
  if (!file->direct) co_await inode.begin_caching(thread, *file);
  if ((out.open_flags & FOPEN_KEEP_CACHE) == 0) co_await pages.invalidate(thread, {});
  co_return file;
}

/// fuse_vma_close(), fuse_flush() and fuse_release()
Task<Result<>> ModelKernel::close(Thread& thread, FileRef file) {
  if (file->mapped || !file->no_flush) co_await pages.write_and_wait(thread, {});
  int error = 0;
  if (!file->no_flush) {
    if (rules.writes_back_copies) {
      const Mutex::Guard lock = co_await inode.lock(thread);
      co_await pages.sync_writes(thread);
    }
    const fuse_flush_in in{.fh = file->handle, .unused = 0, .padding = 0, .lock_owner = thread.descriptor_table};
    if (const auto reply = co_await ask(thread, FUSE_FLUSH, wire(in)); !reply) error = reply.error().code();
  }
  co_await thread.step("release the file");
  put_file(file);
  if (error != 0 || pages.error != 0) co_return fail(error != 0 ? error : pages.error);
  co_return Result<>{};
}

void ModelKernel::put_file(const FileRef& file) {
  if (--file->users != 0) return;
  std::erase(pages.write_files, file);
  if (file->caches) --inode.caching_files;
  inode.put(file);
  threads.open_files.free(file->address);
}

/// fuse_file_mmap()
Task<void> ModelKernel::map(Thread& thread, FileRef file) {
  if (std::exchange(file->mapped, true)) co_return;
  if (file->direct) co_await pages.invalidate(thread, {});
  if (can_map_shared(*file)) co_await inode.begin_caching(thread, *file);
  if (can_map_shared(*file) && (file->flags & O_ACCMODE) == O_RDWR) pages.write_files.push_back(file);
}

Task<Result<>> ModelKernel::truncate(Thread& thread, FileRef file, std::uint64_t size) {
  const InodeUse use(inode);
  if (!file) {
    CO_TRY_VOID(co_await walk_path(thread));
    CO_TRY_VOID(co_await update_attributes(thread, nullptr, KernelInode::kMode));
  }
  fuse_setattr_in in{};
  in.valid = FATTR_SIZE | FATTR_LOCKOWNER | (file ? FATTR_FH : 0);
  in.fh = file ? file->handle : 0;
  in.size = size;
  co_return co_await set_attributes(thread, in);
}

/// fuse_file_fallocate()
Task<Result<>> ModelKernel::fallocate(Thread& thread, FileRef file, std::uint32_t mode, ByteRange range) {
  const bool zeroes = (mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE)) != 0;
  const bool extends = (mode & FALLOC_FL_KEEP_SIZE) == 0;
  const Mutex::Guard lock = co_await inode.lock(thread);
  if (zeroes) {
    co_await pages.write_and_wait(thread, {.begin = range.begin});  // fuse_writeback_range()
    co_await pages.sync_writes(thread);
  }
  inode.size_unstable = extends;
  const fuse_fallocate_in in{
      .fh = file->handle, .offset = range.begin, .length = range.end - range.begin, .mode = mode, .padding = 0};
  if (const Result<Connection::Reply> reply = co_await ask(thread, FUSE_FALLOCATE, wire(in)); !reply) {
    inode.size_unstable = false;
    co_return std::unexpected(reply.error());
  }
  if (extends) {
    if (rules.zeroes_past_old_size && range.end > inode.size) co_await pages.truncate(thread, {inode.size, range.end});
    inode.note_write(range.end);
  }
  if (zeroes) co_await pages.truncate(thread, range);
  co_await thread.step("end the fallocate");
  inode.stale |= KernelInode::kTimes | KernelInode::kSize;
  inode.size_unstable = false;
  co_return Result<>{};
}

/// fuse_fsync()
Task<Result<>> ModelKernel::fsync(Thread& thread, FileRef file) {
  const Mutex::Guard lock = co_await inode.lock(thread);
  co_await pages.write_and_wait(thread, {});
  co_await pages.sync_writes(thread);
  if (pages.error != 0) co_return fail(pages.error);
  CO_TRY_VOID(
      co_await ask(thread, FUSE_FSYNC, wire(fuse_fsync_in{.fh = file->handle, .fsync_flags = 0, .padding = 0})));
  co_return Result<>{};
}

Task<Result<>> ModelKernel::chmod(Thread& thread, std::uint32_t mode) {
  const InodeUse use(inode);
  CO_TRY_VOID(co_await walk_path(thread));
  fuse_setattr_in in{};
  in.valid = FATTR_MODE;
  in.mode = S_IFREG | mode;
  co_return co_await set_attributes(thread, in);
}

/// vfs_link() and fuse_link()
Task<Result<>> ModelKernel::link(Thread& thread, std::string name) {
  const InodeUse use(inode);
  CO_TRY_VOID(co_await walk_path(thread));
  const Mutex::Guard directory = co_await directory_lock.lock();
  const Mutex::Guard lock = co_await inode.lock(thread);
  const Connection::Reply reply = co_await connection.call(
      thread, {.opcode = FUSE_LINK, .node = FUSE_ROOT_ID, .arguments = wire(fuse_link_in{inode.node}) + name + '\0'});
  if (reply.error != 0) co_return fail(reply.error);
  co_await take_entry(thread, reply.as<fuse_entry_out>(), 0);
  inode.stale |= KernelInode::kTimes;
  co_return Result<>{};
}

/// fuse_setlk() and fuse_file_flock(). Only the owner tells an OFD lock from a process's.
Task<Result<>> ModelKernel::set_lock(Thread& thread, FileRef file, Lock lock) {
  fuse_lk_in in{};
  in.fh = file->handle;
  in.owner = lock.kind == LockKind::fcntl ? thread.descriptor_table : file->address;
  in.lk_flags = lock.kind == LockKind::flock ? FUSE_LK_FLOCK : 0;
  in.lk = {.start = lock.range.begin,
           .end = std::min<std::uint64_t>(lock.range.end - 1, INT64_MAX),
           .type = lock.type,
           .pid = thread.id};
  CO_TRY_VOID(co_await ask(thread, lock.waits ? FUSE_SETLKW : FUSE_SETLK, wire(in)));
  file->flocked |= lock.kind == LockKind::flock;
  co_return Result<>{};
}

Task<Result<std::uint64_t>> ModelKernel::stat(Thread& thread) {
  const InodeUse use(inode);
  CO_TRY_VOID(co_await walk_path(thread));
  co_return co_await fstat(thread);
}

Task<Result<std::uint64_t>> ModelKernel::fstat(Thread& thread) {
  return update_attributes(thread, nullptr, KernelInode::kAll);
}

/// fuse_file_llseek()
Task<Result<std::uint64_t>> ModelKernel::seek_end(Thread& thread, FileRef file) {
  const Mutex::Guard lock = co_await inode.lock(thread);
  CO_TRY_VOID(co_await update_attributes(thread, file, KernelInode::kSize));
  co_await thread.step("read i_size");
  co_return inode.size;
}

/// fuse_lseek()
Task<Result<std::uint64_t>> ModelKernel::seek_data(Thread& thread, FileRef file, std::uint64_t offset) {
  const Mutex::Guard lock = co_await inode.lock(thread);
  const fuse_lseek_in in{.fh = file->handle, .offset = offset, .whence = SEEK_DATA, .padding = 0};
  CO_TRY(const Connection::Reply reply, co_await ask(thread, FUSE_LSEEK, wire(in)));
  co_return reply.as<fuse_lseek_out>().offset;
}

std::string ModelKernel::describe() const {
  return fmt::format("\n    {} (Linux {}): i_size {}{}{}{}{}", threads.host, rules.name, inode.size,
                     inode.is_locked() ? ", inode locked" : "", pages.describe(), threads.describe(),
                     connection.describe());
}

}  // namespace corral::sim
