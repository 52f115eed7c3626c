#include "fs/fuse/requests/file_requests.h"

#include <algorithm>

#include <fcntl.h>
#include <linux/falloc.h>
#include <unistd.h>

#include "base/process/process_state.h"
#include "fs/fuse/cache/file_change.h"
#include "fs/fuse/requests/durability.h"
#include "fs/fuse/requests/early_reply.h"
#include "fs/fuse/requests/image_survival.h"

namespace corral {

namespace {
/// The most bytes that one COPY_FILE_RANGE request copies. The caller repeats the call for the rest.
constexpr std::size_t kMaxCopyBytes = 64 << 20;

/// Counts a READ or WRITE in CacheContext::transfers.
class CountedTransfer {
 public:
  explicit CountedTransfer(CacheContext& context) : count_(context.transfers) { ++count_; }
  ~CountedTransfer() { --count_; }
  CountedTransfer(const CountedTransfer&) = delete;
  CountedTransfer& operator=(const CountedTransfer&) = delete;

 private:
  std::size_t& count_;
};

InodeLock::Holder holder_of(const Request& request, InodeLock::Kind kind) {
  return {.unique = request.header().unique, .kind = kind, .locked_page = {}};
}

/// True for an O_DIRECT write, but not for writeback of mapped pages of a file opened with O_DIRECT.
bool goes_past_pages(const fuse_write_in& in) {
  return (in.flags & O_DIRECT) != 0 && (in.write_flags & FUSE_WRITE_CACHE) == 0;
}

/// The kernel may still have to discard the pages of a COPY_FILE_RANGE (copy_bytes()), which need not be whole if no
/// handle could dirty them. The copy's handle is then open. A FALLOCATE looks the same.
bool may_be_copied_to(CachedFile& file) {
  const InodeLock::Holder* holder = file.lock().holder();
  const bool is_pending = holder != nullptr && holder->kind == InodeLock::Kind::change;
  return file.handles().writing > file.handles().dirtying &&
         (is_pending || file.known().size.reply() == KernelSize::Reply::drops_pages);
}

/// See FileRequests::copy_bytes().
bool may_copy_whole_pages(const fuse_copy_file_range_in& in, CachedFile& to) {
  return in.off_out % to.context().page_bytes == 0 && !to.pages().may_be_cached(ByteRange{});
}
}  // namespace

bool FileRequests::may_keep_pages(const FileOperations::OpenedFile& opened, std::uint32_t flags) const {
  const bool reads = (flags & O_ACCMODE) != O_WRONLY && (flags & O_NOATIME) == 0;
  if (!reads || !opened.access_is_due) return true;
  return !context_.settings.drop_pages_at_open && opened.size_bytes > kMaxFuseTransferBytes;
}

/// Whether the handle gets FOPEN_DIRECT_IO. Both kinds of handle are coherent. A direct one is simpler and faster while
/// another node writes, but before Linux 6.6 it cannot be mapped shared (fuse_file_mmap()).
Task<bool> FileRequests::bypasses_page_cache(CachedFile& file, std::uint32_t flags, Opening opening) const {
  if (!context_.caches.shared()) co_return false;
  if (context_.settings.strict || !context_.control.reaches_mount()) co_return true;
  if (context_.lost_handles.shares_inode(file.inode()) || file.is_parallel()) co_return true;
  const std::uint32_t access = flags & O_ACCMODE;
  if (access != O_RDONLY && context_.settings.locks_eof_page) co_return true;
  // An append that races with another node lands at a different offset than in the page cache. A direct read through a
  // cached handle stops at i_size.
  if ((flags & (access == O_RDONLY ? O_DIRECT : O_APPEND)) != 0) co_return true;
  const bool could_be_direct = access == O_WRONLY || context_.caches.context().maps_direct_handles;
  // After a short reply, a direct read through a cached handle continues in the page cache, and is not atomic.
  if (access == O_RDWR && (flags & O_DIRECT) != 0 && could_be_direct) co_return true;
  // Mapping a direct handle drops all pages without the inode lock, so the two kinds are not mixed needlessly.
  if (!could_be_direct || opening == Opening::created || file.handles().buffered_writing != 0) co_return false;
  // A direct write would have to evict this reader's pages each time.
  if (access == O_RDONLY && file.handles().writing != 0) co_return true;
  // That writer may still be waiting for the data glock, and would not answer as its holder.
  if (access == O_RDONLY && std::exchange(file.known().met_writer, false)) co_return true;
  // The request for the data glock overlaps with the search for a writer.
  if (access == O_RDONLY && file.known().cached_end == 0) context_.filesystem->ahead().will_read(file.inode());
  // After EINTR the handle is never used.
  co_return (co_await file.ask_for_writer()).value_or(true);
}

Task<Result<>> FileRequests::prepare_handle(CachedFile& file, std::uint32_t flags, bool direct, std::uint64_t size,
                                            Opening opening) {
  if (!context_.caches.tracks_files()) co_return Result<>{};
  if (opening == Opening::known) {
    const Result<> prepared = co_await file.prepare_handle(size, file.can_write_pages(flags, direct));
    if (prepared && (flags & O_APPEND) != 0) co_await file.size().outwait_stale_appends();
    // The next holder of the inode lock proves that the copy is over. Later copies see this handle.
    if (prepared && (flags & O_ACCMODE) == O_RDWR && may_be_copied_to(file))
      co_await file.lock().pin(InodeLock::Wanted::without_data_glock);
    co_return prepared;
  }
  // Another node has resized the file before it counted as open here. The size cannot be settled before this reply.
  if (size != file.known().size.expected()) file.size().settle_in_background();
  co_return Result<>{};
}

/// The part of open(2) that the kernel has not checked. The handle is counted before the glock is taken, because
/// another node that resizes the file afterwards must find it open.
Task<Result<fuse_open_out>> FileRequests::open_file(BlockNo inode, std::uint32_t flags, std::uint32_t thread,
                                                    Opening opening) {
  const std::shared_ptr<CachedFile> file = context_.caches.add_handle(inode);
  OwnDescriptors::Hold hold = file->descriptors().hold();
  ++file->handles().opening;
  const auto opened = co_await context_.operations().files.open(inode, static_cast<int>(flags));
  if (!opened) {
    --file->handles().opening;
    context_.caches.remove_handle(*file);
    co_return std::unexpected(opened.error());
  }
  // See surviving_files.h. Before Linux 6.6, a direct handle would make a shared mapping fail.
  const bool writes_image = context_.settings.files_survive && SurvivingFiles::needs_stamp(flags | O_DIRECT) &&
                            context_.caches.context().maps_direct_handles &&
                            context_.survivors.is_reserved_image(inode);
  const std::uint32_t given_flags = flags;
  if (writes_image) flags |= O_DIRECT;
  Result<> prepared;
  if (context_.settings.files_survive && SurvivingFiles::needs_stamp(flags))
    prepared = co_await context_.operations().files.stamp(inode);
  bool direct = writes_image;
  if (!direct) direct = co_await bypasses_page_cache(*file, flags, opening);
  if (!direct && context_.lost_handles.may_have_leftover_pages(inode)) {
    co_await file->drop_unknown_pages();
    context_.lost_handles.forget(inode);
  }
  // Without a FLUSH, the killed writer's exit has not waited for this.
  if (!context_.caches.context().sees_every_close && file->may_have_unsent_writes())
    co_await file->drop_unknown_pages();
  const bool keeps_pages = may_keep_pages(*opened, flags);
  // The kernel invalidates the pages without the inode lock, at any later time. The server's own eviction costs a
  // GETATTR, which a single-node mount spares a file's only handle.
  const bool kernel_drops =
      !keeps_pages && (!context_.caches.tracks_files() || (!context_.caches.shared() && file->handles().all == 1));
  if (kernel_drops) file->pages().expect_silent_drops();
  if (!keeps_pages && !kernel_drops && !direct && file->handles().buffered_writing == 0)
    co_await file->drop_pages(InodeLock::Wanted::without_data_glock);
  // Nothing may suspend between here and CachedFile::prepare_handle(). A READ would ask for the exclusive data glock,
  // and could block the eviction that gives up the shared one.
  direct |= file->is_parallel();
  file->count_handle(flags, direct, 1);
  fuse_open_out out{};
  out.fh = context_.handles.make({.direct = direct, .synchronous = (flags & O_DSYNC) != 0});
  const bool needs_flush = context_.direct_writes.opened(out.fh, flags) || context_.locks.served() ||
                           file->could_show_unsent_writes(flags, direct);
  out.open_flags =
      (needs_flush ? 0 : FOPEN_NOFLUSH) | (direct ? FOPEN_DIRECT_IO : 0) | (kernel_drops ? 0 : FOPEN_KEEP_CACHE);
  if (direct && file->allow_parallel_writes(given_flags)) out.open_flags |= protocol::kOpenParallelWrites;
  if (prepared) prepared = co_await prepare_handle(*file, flags, direct, opened->size_bytes, opening);
  co_await file->descriptors().end_before_reply(std::move(hold));
  --file->handles().opening;
  if (!prepared) {
    close_file(inode, flags, out.fh);
    co_return std::unexpected(prepared.error());
  }
  syncs_.opened(inode, out.fh, flags, thread);
  if (!context_.caches.shared()) co_return out;
  const bool may_wait = context_.settings.files_survive || context_.ledger.is_kept();
  const InodeRef known = context_.filesystem->inodes().find(inode);
  const bool is_unwritten =
      context_.settings.files_survive && (flags & O_ACCMODE) != O_RDONLY && !SurvivingFiles::needs_stamp(flags);
  const Ledger::OpenFile record{.inode = inode,
                                .handle = out.fh,
                                .flags = flags | (is_unwritten ? SurvivingFiles::kUnwritten : 0),
                                .opener = may_wait && (flags & O_DIRECT) != 0 ? process_of_thread(thread) : 0,
                                .formal_number = known->formal_number(),
                                .stamp = SurvivingFiles::needs_stamp(flags) ? known->stamp : 0,
                                .changed_at = opened->changed_at};
  context_.ledger.note_opened(record);
  if (context_.filesystem->volume().withdrawn) co_return out;
  context_.survivors.opened(record);
  if (record.stamp != 0 && context_.ledger.is_kept()) context_.survivors.record(inode);
  co_return out;
}

Task<void> FileRequests::open(Request request) {
  if (context_.is_own(request)) {
    fuse_open_out own{};
    own.fh = FileHandles::kOwn;
    // See KernelControl::Target::direct. KernelControl::pass_copies() must not continue in the page cache either.
    const bool direct = (request.fixed<fuse_open_in>().flags & O_DIRECT) != 0;
    own.open_flags = FOPEN_KEEP_CACHE | FOPEN_NOFLUSH | (direct ? FOPEN_DIRECT_IO : 0);
    request.regardless();
    co_return request.succeed_with(own);
  }
  if (context_.caches.shrinks().delays_open(context_.inode_of(request))) {
    if (const Result<> waited = co_await context_.caches.shrinks().outwait(context_.inode_of(request)); !waited)
      co_return context_.refuse(request, waited.error());
  }
  const std::uint32_t flags = request.fixed<fuse_open_in>().flags;
  Result<fuse_open_out> opened;
  {
    const OnCancel killable = fail_if_killed(request);
    opened = co_await open_file(context_.inode_of(request), flags, request.header().pid, Opening::known);
  }
  if (request.is_answered() && opened) close_file(context_.inode_of(request), flags, opened->fh);
  if (request.is_answered()) co_return;
  if (!opened) co_return context_.refuse(request, opened.error());
  request.succeed_with(*opened);
}

void FileRequests::close_file(BlockNo inode, std::uint32_t flags, std::uint64_t handle) {
  const std::shared_ptr<CachedFile> file = context_.caches.file(inode);
  file->count_handle(flags, FileHandles::is_direct(handle), -1);
  file->descriptors().note_release(handle);
  context_.caches.remove_handle(*file);
  syncs_.closed(handle);
  context_.direct_writes.closed(handle);
  context_.survivors.closed(inode, handle);
  context_.ledger.note_closed(inode, handle);
  context_.operations().files.release(inode, static_cast<int>(flags));
}

Task<void> FileRequests::release(Request request) {
  const BlockNo inode = context_.inode_of(request);
  const auto in = request.fixed<fuse_release_in>();
  request.regardless();
  if (const auto file = context_.caches.active_file(inode); file && file->may_have_unsent_writes())
    co_await file->drop_unknown_pages();
  if (context_.locks.served()) co_await context_.locks.released(inode, in);
  const std::optional<WallTime> mtime = co_await prepare_image_release(context_, inode, in.fh);
  close_file(inode, in.flags, in.fh);
  if (mtime) finish_image_release(context_, inode, *mtime);
  failed_writes_.erase(in.fh);
  request.succeed();
  if (!context_.caches.shared()) co_return;
  InodeRef known = context_.filesystem->inodes().find(inode);
  if (known != nullptr && known->free_wanted) context_.caches.prune(inode);
}

/// On a single-node mount, ENOSYS makes the kernel stop sending OPENDIR and cache directory listings.
Task<void> FileRequests::open_directory(Request request) {
  if (!context_.caches.shared()) co_return request.fail(ENOSYS);
  fuse_open_out out{};
  out.fh = context_.handles.make({});
  const BlockNo directory = context_.inode_of(request);
  // KernelControl opens the root also to drop the pages of a node whose lease has expired.
  if (context_.is_own(request))
    request.regardless();
  else if (!context_.caches.is_contended(directory) && co_await context_.caches.listings().open(directory, out.fh))
    out.open_flags = FOPEN_CACHE_DIR;
  if (out.open_flags != 0) context_.ledger.note_listing(directory, out.fh);
  // Otherwise opening a second handle would drop the listing of the first.
  out.open_flags |= FOPEN_KEEP_CACHE;
  request.succeed_with(out);
}

void FileRequests::close_directory(BlockNo directory, std::uint64_t handle) {
  context_.caches.listings().release(directory, handle);
  context_.ledger.note_closed(directory, handle);
}

Task<void> FileRequests::release_directory(Request request) {
  close_directory(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
  request.regardless();
  request.succeed();
  co_return;
}

Task<void> FileRequests::lock_granted(BlockNo inode, FileLock lock) {
  co_await note_file_lock(context_, inode, lock);
  const std::shared_ptr<CachedFile> file = context_.caches.tracked_file(inode);
  if (!file) co_return;
  // After missed notices the lock's new holder gets the size here. A lowering that is still in flight would drop the
  // pages that the holder dirties.
  if (file->size().has_missed_notices() || file->known().size.call() == KernelSize::Call::lowering)
    static_cast<void>(co_await file->size().settle(SizeSync::Goal::exact));
  co_await file->size().outwait_stale_appends();
}

Task<void> FileRequests::read(Request request) {
  // A READ for an application's buffer carries its lock owner. One that fills pages does not, on any kind of handle.
  const bool fills_pages = (request.fixed<fuse_read_in>().read_flags & FUSE_READ_LOCKOWNER) == 0;
  return fills_pages ? read_into_pages(std::move(request)) : read_past_pages(std::move(request));
}

/// The kernel does not cache this reply, so a held reply cannot become stale.
Task<void> FileRequests::read_past_pages(Request request) {
  const auto in = request.fixed<fuse_read_in>();
  const CountedTransfer counted(context_.caches.context());
  if ((in.flags & O_DIRECT) != 0 && context_.settings.follows_client) follower_.note(request.header().pid);
  DataBuffers::Buffer buffer;
  const Result<std::size_t> length = co_await read_bytes(request, buffer);
  if (request.is_answered()) co_return;
  if (!length) co_return context_.refuse(request, length.error());
  request.succeed_with_bytes(buffer.span().first(*length));
  buffer.reset();
  if ((in.flags & (O_NOATIME | O_DIRECT)) == 0)
    co_await context_.operations().attributes.accessed(context_.inode_of(request));
}

/// The request may have its reply afterwards.
Task<Result<std::size_t>> FileRequests::read_bytes(Request& request, DataBuffers::Buffer& buffer) {
  const auto in = request.fixed<fuse_read_in>();
  const BlockNo inode = context_.inode_of(request);
  const bool o_direct = (in.flags & O_DIRECT) != 0;
  const OnCancel killable = fail_if_killed(request);
  const std::shared_ptr<CachedFile> file = context_.caches.shared() ? context_.caches.file(inode) : nullptr;
  if (file) {
    CO_TRY_VOID(co_await file->collect_stores());
    // From Linux 6.6 the kernel does this itself (fuse_direct_io()).
    if (FileHandles::is_direct(in.fh) && !context_.caches.context().maps_direct_handles) {
      const Result<> written = co_await file->write_back_own_stores();
      if (!written) co_await file->drop_pages(InodeLock::Wanted::without_data_glock);
    }
  }
  const std::size_t size = std::min(in.size, kMaxFuseTransferBytes);
  if (!read_throttle_.admits()) co_await read_throttle_.wait_until_admitted();
  buffer = read_buffers_.take(size);
  const std::span<std::byte> bytes = buffer.span().first(size);
  EarlyReply early(context_, request, bytes,
                   [&file, end = in.offset + size] { return !file || file->size().is_shown_everywhere(end); });
  FileOperations& files = context_.operations().files;
  const Transfer transfer{.offset_bytes = in.offset, .memory = bytes, .completion_hook = &early};
  CO_TRY(const std::size_t length, o_direct ? co_await files.read_directly(inode, transfer, (in.flags & O_NOATIME) == 0)
                                            : co_await files.read_with_readahead(inode, in.offset, bytes));
  context_.count_read(request, inode, length);
  if (early.settle() || request.is_answered()) co_return length;
  // After the read, no application must see an i_size below the end of the data that it has read.
  if (const std::uint64_t end = in.offset + length; file && length != 0) {
    if (!o_direct)
      co_await file->size().show(end);
    else if (!file->size().is_shown_everywhere(end))
      co_await file->size().show_everywhere();
  }
  co_return length;
}

Task<void> FileRequests::read_into_pages(Request request) {
  const auto in = request.fixed<fuse_read_in>();
  const BlockNo inode = context_.inode_of(request);
  const std::size_t size = std::min(in.size, kMaxFuseTransferBytes);
  const bool leaves_a_time = (in.flags & O_NOATIME) == 0;
  const WallTime began = context_.executor.clock().wall();
  if (!context_.lost_handles.may_fill_pages(inode)) {
    // This EIO is no sign of a fence, so onloss=wait has nothing to wait for.
    context_.channel.stop_withholding(request.header().unique);
    co_return context_.refuse(request, Error(EIO));
  }
  {
    const CountedTransfer counted(context_.caches.context());
    const std::shared_ptr<CachedFile> file = context_.caches.file(inode);
    PageCache::Span fill;
    fill.range = context_.caches.context().pages_of(in.offset, size);
    fill.unique = request.header().unique;
    fill.thread = request.header().pid;
    file->pages().add_fill(fill);
    // As fail_if_killed(). The reply unlocks the pages. The end of a deadlock cancels the wait too, and gives EIO.
    const OnCancel killable([&] {
      if (fill.failed) return;
      file->pages().remove(fill);
      request.fail(EINTR);
    });
    // The access time of a locked file is set before the reply. Later it would disturb the lock's next holder.
    if (leaves_a_time && context_.locks.held().any_on(inode)) co_await context_.operations().attributes.accessed(inode);
    if (!read_throttle_.admits()) co_await read_throttle_.wait_until_admitted();
    DataBuffers::Buffer buffer = read_buffers_.take(size);
    for (;;) {
      const Result<std::size_t> length = co_await file->read_into_pages(fill, in.offset, buffer.span().first(size));
      if (request.is_answered()) co_return;
      if (!length) co_return context_.refuse(request, length.error());
      // A reply that is held until the lease is valid again could miss an eviction, so the data is read again.
      if (request.succeed_now_with_bytes(buffer.span().first(*length))) {
        context_.count_read(request, inode, *length);
        break;
      }
      const bool is_certain = co_await context_.filesystem->glocks().lock_space().wait_until_certain();
      if (request.is_answered()) co_return;
      if (!is_certain) co_return context_.refuse(request, Error(EIO));
    }
  }
  if (leaves_a_time) co_await context_.operations().attributes.accessed(inode, began);
}

/// After a failed direct write past i_size the kernel truncates the file to i_size (fuse_do_truncate()). The request
/// looks like ftruncate(2), but it is the same thread's next one, and it may cut off another node's data.
bool FileRequests::undoes_failed_write(const Request& request) {
  const auto& in = request.fixed<fuse_setattr_in>();
  if ((in.valid & (FATTR_SIZE | FATTR_FH)) != (FATTR_SIZE | FATTR_FH)) return false;
  const auto failed = failed_writes_.extract(in.fh);
  return failed && failed.mapped().thread == request.header().pid && in.size >= failed.mapped().least_size;
}

FileOperations::WriteHow FileRequests::how_to_write(const Request& request) const {
  const auto& in = request.fixed<fuse_write_in>();
  FileOperations::WriteHow how;
  how.flags = flags_of_write(in);
  how.from_pages = (in.write_flags & FUSE_WRITE_CACHE) != 0;
  how.write_back = (context_.agreed & FUSE_WRITEBACK_CACHE) != 0 && (in.write_flags & FUSE_WRITE_CACHE) != 0;
  how.kill_set_ids = (in.write_flags & FUSE_WRITE_KILL_SUIDGID) != 0;
  // The flag is set on every direct write by a process without CAP_FSETID (fuse_direct_io()). Looking up the caller's
  // credentials may cost more than the write, so it is deferred.
  if (how.kill_set_ids) how.caller = [&request] { return caller_of(request, 0); };
  return how;
}

/// For an O_DIRECT write the kernel accepts only a complete write or an error. For writeback it ignores the count
/// (fuse_writepage_end()), so msync(2) would succeed after a short write.
Task<Result<std::size_t>> FileRequests::write_bytes(const Request& request, const FileOperations::WriteHow& how) {
  const auto& in = request.fixed<fuse_write_in>();
  const std::span<const std::byte> data = request.message().payload();
  std::size_t done = 0;
  do {
    CO_TRY(const std::size_t written, co_await context_.operations().files.write(
                                          context_.inode_of(request), in.offset + done, data.subspan(done), how));
    done += written;
  } while (done < data.size() && (goes_past_pages(in) || how.from_pages));
  context_.count_written(request, context_.inode_of(request), done);
  co_return done;
}

/// With its writeback cache the kernel raises i_size before it unlocks the page.
bool FileRequests::watches_appends() const {
  return context_.settings.zeroes_appends && (context_.agreed & FUSE_WRITEBACK_CACHE) == 0;
}

void FileRequests::note_zeroed_append(BlockNo inode) {
  if (context_.filesystem->volume().withdrawn || !context_.losses.discarded(context_.identity_of(inode))) return;
  context_.log.warning(
      "inode {} may have lost changes, because this kernel zeroes an append that races with the write-back of a "
      "mapping; see corral lost, and extend such files with ftruncate(2) first",
      inode.value);
}

/// Writeback takes no data glock. The node has held the glock since the page was filled, and keeps it until this reply.
Task<void> FileRequests::write_back(Request request) {
  const auto in = request.fixed<fuse_write_in>();
  const CountedTransfer counted(context_.caches.context());
  const std::shared_ptr<CachedFile> file = context_.caches.file(context_.inode_of(request));
  // The stores were acknowledged long ago, so they count as unsynced while this request waits.
  const InodeRef known = context_.filesystem->inodes().find(file->inode());
  if (known == nullptr) co_return context_.refuse(request, Error(ESTALE));
  const UnsyncedInodes::DataChange unsynced(context_.filesystem->volume(), *known, false);
  PageCache::Span span;
  span.range = context_.caches.context().pages_of(in.offset, in.size);
  file->pages().add_write_back(span);
  while (!file->pages().may_write_back(span))
    co_await file->pages().wait();
  FileOperations::WriteHow how = how_to_write(request);
  how.flags &= ~O_APPEND;
  if (watches_appends() && co_await file->zeroed_appends().written_back(in.offset, request.message().payload()))
    note_zeroed_append(file->inode());
  Result<std::size_t> written = co_await write_bytes(request, how);
  if (!written && (written.error().code() == ENOSPC || written.error().code() == EDQUOT)) {
    // The kernel joins adjacent dirty pages in one WRITE, and only those over holes need space.
    const Result<> rest = co_await context_.operations().files.write_allocated(file->inode(), in.offset,
                                                                               request.message().payload(), how);
    if (!rest) written = std::unexpected(rest.error());
  }
  file->pages().remove(span);
  if (!written) {
    // A fence causes this before the incarnation ends, and the kernel does not repeat a write-back.
    context_.survivors.disqualify(file->inode());
    if (context_.settings.tracks_writers) syncs_.note_writer(request.message());
    // A withdrawn node drops all pages anyway, and counts the file as unsynced.
    if (!context_.filesystem->volume().withdrawn) {
      if (context_.caches.tracks_files()) file->pages().drop_lost_stores(span.range);
      if (context_.losses.discarded(context_.identity_of(file->inode())))
        context_.log.warning("inode {} has lost changes, because their write-back failed: {}; see corral lost",
                             file->inode().value, written.error().describe());
    }
    co_return context_.refuse(request, written.error());
  }
  request.succeed_with(fuse_write_out{.size = static_cast<std::uint32_t>(*written), .padding = 0});
}

Task<void> FileRequests::write(Request request) {
  const auto in = request.fixed<fuse_write_in>();
  if (request.message().payload().size() != in.size) co_return context_.refuse(request, Error(EIO));
  if (context_.settings.files_survive) context_.survivors.note_write(context_.inode_of(request), in.fh);
  if ((in.write_flags & FUSE_WRITE_CACHE) != 0) co_return co_await write_back(std::move(request));
  if (goes_past_pages(in) && context_.settings.follows_client) follower_.note(request.header().pid);
  const CountedTransfer counted(context_.caches.context());
  const std::shared_ptr<CachedFile> file = context_.caches.file(context_.inode_of(request));
  file->pages().note_writer(request.header().pid);
  const std::uint64_t least_size = file->known().size.low();
  // A direct write carries its lock owner (fuse_send_write()). O_DIRECT falls back to buffered writes at times.
  const bool is_buffered = (in.write_flags & FUSE_WRITE_LOCKOWNER) == 0;
  std::optional<DirectWrites::Write> direct;
  if (!is_buffered) direct.emplace(context_.direct_writes, request);
  FileWrite change(file, {.unique = request.header().unique,
                          .thread = request.header().pid,
                          .offset = in.offset,
                          .bytes = in.size,
                          .buffered = is_buffered,
                          .o_direct = (in.flags & O_DIRECT) != 0,
                          .appends = (in.flags & O_APPEND) != 0});
  const fuse_write_out all{.size = in.size, .padding = 0};
  // An early reply bypasses the channel. An fsync that runs meanwhile drops the first note, so settle() needs another.
  const auto note_writer = [&] {
    if (context_.settings.tracks_writers) syncs_.note_writer(request.message());
  };
  EarlyReply early(context_, request, std::as_bytes(std::span(&all, 1)), [&] {
    if (!change.may_reply_early()) return false;
    note_writer();
    return true;
  });
  FileOperations::WriteHow how = how_to_write(request);
  how.writer = &change;
  how.completion_hook = &early;
  Result<> begun;
  if (direct)
    begun = co_await direct->wait_for_turn();
  else if (const ByteRange range{in.offset, in.offset + in.size};
           context_.direct_writes.any_storing(request.header().nodeid, range))
    begun = co_await context_.direct_writes.outwait_storing(request.header().nodeid, range);
  if (begun) begun = co_await change.begin_write();
  if (begun && direct) begun = direct->begin_to_store();
  // The parts of a long write begin in order, but an earlier one may end after a later one has failed.
  if (!failed_writes_.empty()) failed_writes_.erase(in.fh);
  // No FSYNC follows this synchronous write, so the write itself reports an earlier loss.
  const bool reports_loss = begun && (how.flags & O_DSYNC) != 0 && syncs_.owes_error(file->inode(), in.fh);
  if (reports_loss) begun = fail(EIO);
  Result<std::size_t> written = begun ? co_await write_bytes(request, how) : std::unexpected(begun.error());
  if (!written && CancellationToken::is_cancelled() && !co_await change.take_back()) {
    CancellationToken::begin_to_change();
    begun = co_await change.begin_write();
    if (begun)
      written = co_await write_bytes(request, how);
    else
      written = std::unexpected(begun.error());
  }
  if (direct) {
    direct->end_storing();
    context_.direct_writes.forget_exited();
  }
  // An append cannot be repeated by the next incarnation.
  if (change.has_appended()) context_.channel.stop_withholding(request.header().unique);
  if (!written && context_.caches.shared() && direct)
    failed_writes_[in.fh] = {.thread = request.header().pid, .least_size = least_size};
  if (written && early.settle()) co_return note_writer();
  if (written && is_buffered && watches_appends()) {
    const std::span<const std::byte> data = request.message().payload().first(*written);
    if (co_await file->zeroed_appends().written(request.header().pid, in.offset, data, change.former_eof()))
      note_zeroed_append(file->inode());
  }
  co_await change.finish_write(written.value_or(0));
  if (written)
    co_return request.succeed_with(fuse_write_out{.size = static_cast<std::uint32_t>(*written), .padding = 0});
  if (reports_loss) co_return syncs_.report_loss(request, in.fh);
  context_.refuse(request, written.error());
}

Task<Result<>> FileRequests::allocate_step(const Request& request, FileChange& change, int mode, std::uint64_t before) {
  const auto& in = request.fixed<fuse_fallocate_in>();
  Result<> done = co_await context_.operations().files.fallocate(change.file().inode(), mode, in.offset, in.length);
  // A failed call may have extended the file partially.
  if (const Result<Attributes> after = co_await change.file().attributes()) change.resized(before, after->size_bytes);
  co_await change.publish();
  co_return done;
}

/// The kernel zeroes the range's pages after the reply (fuse_file_fallocate()), so the data glock must be held from the
/// zeroing to the reply. Growing the file to `end` and raising i_size both release it, and therefore come first.
///
/// A range past EOF has no bytes that a reader could have cached, so the step that grows the file may zero it as well.
/// Unless another node then takes the data glock, the range needs no second pass. That pass would cost a stamped file a
/// second commit for each new qcow2 cluster.
Task<Result<>> FileRequests::zero_coherently(const Request& request, FileChange& change, std::uint64_t end) {
  const auto in = request.fixed<fuse_fallocate_in>();
  const auto mode = static_cast<int>(in.mode);
  std::optional<std::uint32_t> zeroed_at;  // the data glock's demotions at that time
  for (std::optional<std::uint64_t> settled;;) {
    CO_TRY(const std::uint64_t size, co_await change.begin_with_size());
    if (size < end) {
      zeroed_at = in.offset >= size ? std::optional(change.file().data_demotions()) : std::nullopt;
      CO_TRY_VOID(co_await allocate_step(request, change, zeroed_at ? mode : 0, size));
      continue;
    }
    const bool is_raised = size <= change.file().known().size.expected() || size == settled;
    if (is_raised && zeroed_at != change.file().data_demotions())
      co_return co_await allocate_step(request, change, mode, size);
    settled = size;
    change.resized(size, size);
    co_await change.publish();
    if (is_raised) co_return Result<>{};
  }
}

Task<void> FileRequests::allocate(Request request) {
  const auto in = request.fixed<fuse_fallocate_in>();
  const BlockNo inode = context_.inode_of(request);
  const auto mode = static_cast<int>(in.mode);
  const std::uint64_t end = (mode & FALLOC_FL_KEEP_SIZE) == 0 ? in.offset + in.length : 0;
  FileChange change(context_.caches.file(inode), holder_of(request, InodeLock::Kind::change));
  const bool zeroes = (mode & (FALLOC_FL_ZERO_RANGE | FALLOC_FL_PUNCH_HOLE)) != 0;
  Result<> done;
  if (zeroes && context_.caches.shared()) {
    done = co_await zero_coherently(request, change, end);
  } else if (const Result<std::uint64_t> size = co_await change.begin_with_size()) {
    done = co_await allocate_step(request, change, mode, *size);
  } else {
    done = std::unexpected(size.error());
  }
  if (done) done = co_await make_durable(context_, request);
  if (!done && zeroes) {
    // Part of the range may be zeroed, but the kernel drops its pages only after a success (fuse_file_fallocate()). The
    // eviction may wait for a READ, and that READ for the data glock.
    change.release_data();
    const ByteRange pages = context_.caches.context().pages_of(in.offset, in.length);
    if (!context_.caches.tracks_files()) change.file().pages().note_cached(pages);
    co_await change.file().pages().evict(pages, InodeLock::Pin());
  }
  co_await change.finish(done ? end : 0, true, done.has_value());
  if (!done) co_return context_.refuse(request, done.error());
  request.succeed();
}

Task<void> FileRequests::seek(Request request) {
  const auto in = request.fixed<fuse_lseek_in>();
  if (in.whence != SEEK_DATA && in.whence != SEEK_HOLE) co_return context_.refuse(request, Error(EINVAL));
  // A dirty page may lie over a hole. The request holds the inode lock, so the eviction needs no pin.
  const std::shared_ptr<CachedFile> file = context_.caches.file(context_.inode_of(request));
  FileChange holding(file, holder_of(request, InodeLock::Kind::passive));
  const bool buffers_writes = (context_.agreed & FUSE_WRITEBACK_CACHE) != 0 && file->handles().writing != 0;
  if (buffers_writes) file->pages().note_cached(ByteRange{});
  if (buffers_writes || file->handles().dirtying != 0) co_await file->pages().evict(ByteRange{}, InodeLock::Pin());
  const Result<> collected = co_await file->collect_stores();
  Result<std::uint64_t> found = collected ? Result<std::uint64_t>(0) : std::unexpected(collected.error());
  if (found) found = co_await context_.operations().files.seek(file->inode(), in.offset, static_cast<int>(in.whence));
  co_await holding.finish(0, true, false);
  if (!found) co_return context_.refuse(request, found.error());
  request.succeed_with(fuse_lseek_out{.offset = *found});
}

Task<void> FileRequests::set_lock(Request request) {
  const BlockNo inode = context_.inode_of(request);
  return context_.locks.set(std::move(request), inode, false);
}

Task<void> FileRequests::wait_for_lock(Request request) {
  const BlockNo inode = context_.inode_of(request);
  return context_.locks.set(std::move(request), inode, true);
}

Task<void> FileRequests::test_lock(Request request) {
  const BlockNo inode = context_.inode_of(request);
  return context_.locks.test(std::move(request), inode);
}

/// The kernel sends FLUSH at every close(2) of a handle without FOPEN_NOFLUSH.
Task<void> FileRequests::flush(Request request) {
  request.regardless();
  const bool is_locked = context_.locks.held().any_on(context_.inode_of(request));
  co_await context_.direct_writes.flush(request, is_locked, context_.handles.latest_number());
  if (const auto file = context_.caches.active_file(context_.inode_of(request)); file && file->may_have_unsent_writes())
    co_await file->drop_unknown_pages();
  if (context_.locks.served())
    co_await context_.locks.closed(context_.inode_of(request), request.fixed<fuse_flush_in>().lock_owner);
  if (const std::shared_ptr<CachedFile> file = context_.caches.active_file(context_.inode_of(request)))
    co_await file->descriptors().flush(request.fixed<fuse_flush_in>().fh);
  request.succeed();
}

/// After the reply the kernel discards the range's pages even if they are dirty (__fuse_copy_file_range()). So a file
/// that could be mapped gets only whole pages, and only while none is cached. EOPNOTSUPP makes the kernel copy by read
/// and write instead, for this call only. That fills holes.
Task<Result<std::size_t>> FileRequests::copy_bytes(const fuse_copy_file_range_in& in, CachedFile& from,
                                                   CachedFile& to) {
  std::size_t length = std::min<std::uint64_t>(in.len, kMaxCopyBytes);
  PageCache::Span gate;
  if (to.handles().dirtying != 0) {
    CO_TRY(const Attributes source, co_await from.attributes());
    length = std::min(length, source.size_bytes - std::min(source.size_bytes, in.off_in));
    length -= length % to.context().page_bytes;
    if (length == 0 || !may_copy_whole_pages(in, to)) co_return fail(EOPNOTSUPP);
    to.pages().add_gate(gate);
  }
  const Result<std::size_t> copied =
      co_await context_.operations().files.copy_range(from.inode(), in.off_in, to.inode(), in.off_out, length);
  to.pages().remove(gate);
  co_return copied;
}

Task<void> FileRequests::copy_range(Request request) {
  const auto in = request.fixed<fuse_copy_file_range_in>();
  if (in.flags != 0) co_return context_.refuse(request, Error(EINVAL));
  const BlockNo to = context_.numbers.to_inode(in.nodeid_out);
  if (context_.is_lost(to, in.fh_out)) co_return context_.refuse(request, Error(EIO));
  context_.survivors.note_write(to, in.fh_out);
  const std::shared_ptr<CachedFile> target = context_.caches.file(to);
  if (target->handles().dirtying != 0 && !may_copy_whole_pages(in, *target)) co_return request.fail(EOPNOTSUPP);
  FileChange change(target, holder_of(request, InodeLock::Kind::change));
  const std::shared_ptr<CachedFile> source = context_.caches.file(context_.inode_of(request));
  const Result<> collected = co_await source->collect_stores();
  const Result<std::uint64_t> before =
      collected ? co_await change.begin_with_size() : std::unexpected(collected.error());
  Result<std::size_t> copied = before ? co_await copy_bytes(in, *source, *target) : std::unexpected(before.error());
  const std::uint64_t end = copied.value_or(0) != 0 ? in.off_out + *copied : 0;
  context_.count_read(request, source->inode(), copied.value_or(0));
  context_.count_written(request, to, copied.value_or(0));
  if (before) change.resized(*before, std::max(*before, end));
  if (copied) {
    if (Result<> stable = co_await make_durable(context_, request); !stable)
      copied = std::unexpected(std::move(stable).error());
  }
  co_await change.finish(copied ? end : 0, true, copied.has_value());
  if (!copied) co_return context_.refuse(request, copied.error());
  request.succeed_with(fuse_write_out{.size = static_cast<std::uint32_t>(*copied), .padding = 0});
}

}  // namespace corral
