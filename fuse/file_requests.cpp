#include "fuse/file_requests.h"

#include <algorithm>

#include <fcntl.h>
#include <unistd.h>

#include "fuse/early_answer.h"

namespace corral {

namespace {
/// What one COPY_FILE_RANGE request copies at the most; the caller comes back for the rest.
constexpr std::size_t kMaxCopyBytes = 64 << 20;
/// How often other nodes may take a file away while the kernel learns its end for one READ.
constexpr int kMostSettlings = 100;
/// What is longer may fill a whole page.
constexpr std::uint32_t kPageBytes = 4096;

/// Written with O_DIRECT, not one of the pages of a mapping of such a file.
bool goes_past_pages(const fuse_write_in& in) {
  return (in.flags & O_DIRECT) != 0 && (in.write_flags & FUSE_WRITE_CACHE) == 0;
}
}  // namespace

bool FileRequests::may_keep_pages(const FileOperations::OpenedFile& opened, std::uint32_t flags) const {
  const bool reads = (flags & O_ACCMODE) != O_WRONLY && (flags & O_NOATIME) == 0;
  if (!reads || !opened.access_is_due) return true;
  return !context_.settings.drop_pages_at_open && opened.size_bytes > RequestContext::kMaxTransferBytes;
}

/// FOPEN_*.
std::uint32_t FileRequests::cache_flags(const FileOperations::OpenedFile& opened, std::uint32_t flags,
                                        bool changing) const {
  const std::uint32_t no_flush = context_.locks.served() ? 0 : FOPEN_NOFLUSH;
  // Where other nodes write, the kernel cannot know where the end is that it appends to: it must not put into pages
  // what the answer has put elsewhere.
  const bool reads_only = (flags & O_ACCMODE) == O_RDONLY;
  if (context_.caches.shared() && (flags & O_APPEND) != 0 && !reads_only) return no_flush | FOPEN_DIRECT_IO;
  // Where O_DIRECT meets the end sooner than the kernel expects, it goes on with pages, up to the end that it knows.
  // That may be far from the real one while a process here appends: its writes make the kernel ignore what it is told.
  const bool reads_past_pages = reads_only && ((context_.caches.shared() && (flags & O_DIRECT) != 0) || changing);
  if (reads_past_pages) return no_flush | FOPEN_DIRECT_IO | FOPEN_KEEP_CACHE;
  return no_flush | (may_keep_pages(opened, flags) ? FOPEN_KEEP_CACHE : 0);
}

/// Through pages the end of a file that changes may be shown wrongly once. But before Linux 6.6 what is opened so
/// cannot be mapped shared (fuse_file_mmap() gives ENODEV), as databases and search engines do with files that they
/// only read. There the kernel takes the end in from what it is told, unless processes of its own write to the file as
/// well.
bool FileRequests::is_better_read_past_pages(BlockNo inode, bool changed_elsewhere) const {
  if (!context_.caches.shared()) return false;
  const bool maps_past_pages = (context_.agreed & protocol::kDirectIoAllowMmap) != 0;
  const bool changed_here = context_.caches.pages().may_have_changed_data(inode);
  return maps_past_pages ? changed_elsewhere || changed_here : changed_elsewhere && changed_here;
}

/// O_TRUNC comes only with a CREATE: of an OPEN the kernel asks that by SETATTR.
Task<Result<>> FileRequests::prepare_opened(BlockNo inode, std::uint32_t flags, std::uint32_t open_flags,
                                            Caller caller) {
  if ((flags & O_TRUNC) != 0) {
    AttributeChange change;
    change.size_bytes = 0;
    change.kill_set_ids = (open_flags & FUSE_OPEN_KILL_SUIDGID) != 0;
    CO_TRY_VOID(co_await context_.operations().attributes.set(inode, change, caller));
  }
  if (context_.settings.files_survive && SurvivingFiles::needs_stamp(flags))
    co_return co_await context_.operations().files.stamp(inode);
  co_return Result<>{};
}

/// open(2) beyond what the kernel has checked: counts the opening.
Task<Result<fuse_open_out>> FileRequests::open_file(BlockNo inode, std::uint32_t flags, std::uint32_t open_flags,
                                                    Caller caller, bool is_new) {
  // Others may have the file for longer than is remembered that they wanted it: a node that has died, until its
  // recovery.
  const bool was_contended = context_.caches.contended(inode);
  CO_TRY(FileOperations::OpenedFile opened, co_await context_.operations().files.open(inode, static_cast<int>(flags)));
  if (Result<> prepared = co_await prepare_opened(inode, flags, open_flags, caller); !prepared) {
    context_.operations().files.release(inode, static_cast<int>(flags));
    co_return std::unexpected(std::move(prepared).error());
  }
  const bool changed_elsewhere = was_contended || context_.caches.contended(inode);
  const bool appender =
      context_.caches.shared() && (flags & (O_ACCMODE | O_APPEND | O_DIRECT)) == (O_WRONLY | O_APPEND);
  if (appender) {
    context_.caches.ends().add_appender(inode);
    // From now on the kernel is not to take the file for endless, see KernelCaches.
    if (context_.caches.ends().may_be_endless(inode))
      co_await context_.settle_size(inode, KernelEnds::Waiting::attributes);
  }
  context_.caches.ends().open_size(inode, is_new);
  fuse_open_out out{};
  out.open_flags = cache_flags(opened, flags, is_better_read_past_pages(inode, changed_elsewhere));
  if ((out.open_flags & FOPEN_KEEP_CACHE) == 0) context_.caches.pages().note_drop_at_open(inode, opened.others_write);
  if ((out.open_flags & FOPEN_DIRECT_IO) == 0 && (flags & O_ACCMODE) != O_WRONLY) context_.caches.told_reader(inode);
  out.fh = context_.handles.make(
      {.direct = (out.open_flags & FOPEN_DIRECT_IO) != 0, .synchronous = (flags & O_DSYNC) != 0, .appender = appender});
  if (context_.settings.files_survive && !context_.filesystem->volume().withdrawn)
    context_.survivors.opened(*context_.filesystem->inodes().find(inode),
                              {out.fh, flags, caller.pid, opened.changed_at});
  co_return out;
}

Task<void> FileRequests::open(Request request) {
  auto in = request.fixed<fuse_open_in>();
  Result<fuse_open_out> opened =
      co_await open_file(context_.inode_of(request), in.flags, in.open_flags, Caller{.pid = request.header().pid});
  if (!opened) co_return context_.refuse(request, opened.error());
  request.succeed_with(*opened);
}

void FileRequests::close_file(BlockNo inode, std::uint32_t flags, std::uint64_t handle) {
  if (FileHandles::is_appender(handle)) context_.caches.ends().remove_appender(inode);
  context_.survivors.closed(inode, handle);
  context_.operations().files.release(inode, static_cast<int>(flags));
  if (!context_.caches.pages().may_have_changed_data(inode)) context_.caches.pages().refilled().forget(inode);
}

Task<void> FileRequests::release(Request request) {
  const BlockNo inode = context_.inode_of(request);
  const auto in = request.fixed<fuse_release_in>();
  request.regardless();
  if (context_.locks.served()) co_await context_.locks.released(inode, in);
  if (context_.settings.files_survive) co_await context_.operations().files.unstamp(inode);
  close_file(inode, in.flags, in.fh);
  failed_writes_.erase(in.fh);
  co_await context_.caches.ends().let_go(inode);
  request.succeed();
  if (!context_.caches.shared()) co_return;
  InodeRef known = context_.filesystem->inodes().find(inode);
  if (known != nullptr && known->free_wanted) context_.caches.pages().prune(inode);
  const bool wrote = (in.flags & O_ACCMODE) != O_RDONLY;
  if (wrote && FileHandles::is_direct(in.fh)) context_.caches.ends().correct_size(inode);
}

/// Where no other node changes directories, the kernel need not ask a second time to open one, and caches listings.
Task<void> FileRequests::open_directory(Request request) {
  if (!context_.caches.shared()) co_return request.fail(ENOSYS);
  fuse_open_out out{};
  out.fh = context_.handles.make({});
  request.succeed_with(out);
  co_return;
}

Task<void> FileRequests::release_directory(Request request) {
  request.regardless();
  request.succeed();
  co_return;
}

/// What the holder reads no other process changes, so it is to find no zeros behind the end, either.
Task<void> FileRequests::lock_granted(BlockNo inode) {
  // Other mounts do not pay a look at the dinode for each lock: they go by their last one.
  if (const InodeRef known = context_.filesystem->inodes().find(inode);
      context_.settings.files_survive || (known != nullptr && known->seen_stamped))
    co_await context_.operations().files.note_lock(inode);
  bool can_settle = true;
  while (can_settle && context_.caches.ends().may_be_endless(inode)) {
    can_settle = (co_await context_.attributes_as_for_reading(inode)).has_value() &&
                 co_await context_.settle_size(inode, KernelEnds::Waiting::lock);
  }
}

Task<void> FileRequests::read(Request request) {
  const auto& in = request.fixed<fuse_read_in>();
  const bool direct = (in.flags & O_DIRECT) != 0 && (in.read_flags & FUSE_READ_LOCKOWNER) != 0;
  if (direct && context_.settings.follows_client) follower_.note(request.header().pid);
  return direct ? read_directly(std::move(request)) : read_by_copy(std::move(request));
}

/// The kernel keeps nothing of the answer, so one that is held does not go out of date.
Task<void> FileRequests::read_directly(Request request) {
  const auto in = request.fixed<fuse_read_in>();
  const std::size_t size = std::min(in.size, RequestContext::kMaxTransferBytes);
  DataBuffers::Buffer buffer = context_.channel.buffers().take(size);
  const std::span<std::byte> bytes = buffer.span().first(size);
  EarlyAnswer early(context_, request, bytes);
  const Result<std::size_t> length = co_await context_.operations().files.read_directly(
      context_.inode_of(request), {.offset_bytes = in.offset, .memory = bytes, .sequel = &early},
      (in.flags & O_NOATIME) == 0);
  if (!length) co_return context_.refuse(request, length.error());
  context_.counters.bytes_read += *length;
  if (!early.settle()) request.succeed_with_bytes(bytes.first(*length));
}

/// Of a READ that ends behind an end which the kernel could not be told. More than one page is only ever read ahead.
/// When that fails no process hears of it: the pages are unlocked, which the kernel may be waiting for, and it asks for
/// each as it is needed (fuse_readpages_end(), filemap_update_page()).
bool FileRequests::is_better_asked_again(BlockNo inode, std::size_t size) const {
  return std::cmp_greater(size, sysconf(_SC_PAGESIZE)) && context_.caches.ends().may_be_endless(inode) &&
         !context_.caches.pages().may_have_changed_data(inode);
}

Task<void> FileRequests::read_by_copy(Request request) {
  auto in = request.fixed<fuse_read_in>();
  const BlockNo inode = context_.inode_of(request);
  std::size_t size = std::min(in.size, RequestContext::kMaxTransferBytes);
  DataBuffers::Buffer buffer = context_.channel.buffers().take(size);
  // What a process reads past its pages comes with its lock owner; pages, also those of a mapping of a file that is
  // read so otherwise, come without.
  const bool fills_pages = (in.read_flags & FUSE_READ_LOCKOWNER) == 0;
  std::optional<KernelPages::Reading> reading;
  if (context_.caches.shared() && fills_pages) reading.emplace(context_.caches.pages(), inode, in.offset, in.size);
  // A direct write that is done before this is answered has to drop what it will be answered.
  if (!context_.caches.shared() && fills_pages) context_.caches.pages().told_data(inode);
  // Of a locked file the access time is set before the answer: later that would disturb the lock's next holder.
  const bool leaves_a_time = (in.flags & O_NOATIME) == 0;
  if (leaves_a_time && context_.locks.held().any_on(inode)) co_await context_.operations().attributes.accessed(inode);
  bool can_settle = fills_pages;
  for (int settled = 0;;) {
    const Result<std::size_t> length =
        co_await context_.operations().files.read(inode, in.offset, buffer.span().first(size));
    if (!length) co_return context_.refuse(request, length.error());
    // What is read beyond the end becomes zeros if the kernel does not know where that is when the answer comes. Others
    // may have had the file while it learned it.
    if (can_settle && *length < size && context_.caches.ends().may_be_endless(inode) && settled < kMostSettlings) {
      ++settled;
      can_settle = co_await context_.settle_size(inode, KernelEnds::Waiting::page);
      continue;
    }
    if (fills_pages && *length < size && is_better_asked_again(inode, size)) co_return request.fail(EIO);
    std::size_t shown = *length;
    if (fills_pages && shown == 0 && context_.caches.shared()) {
      const auto file = co_await context_.operations().attributes.get(inode);
      if (!file) co_return context_.refuse(request, file.error());
      if (file->size_bytes > in.offset) continue;
      // The kernel takes the place where a short READ ends for the end of the file (fuse_short_read()). One that begins
      // behind the end, as it is read ahead of a file that is taken for endless, must not end at all.
      if (file->size_bytes < in.offset) {
        std::ranges::fill(buffer.span().first(size), std::byte{0});
        shown = size;
      }
    }
    if (fills_pages) {
      shown = context_.caches.pages().writes().add_to(inode, in.offset, buffer.span().first(size), shown);
      context_.caches.pages().told_data(inode);
      context_.caches.pages().refilled().note_fill(inode, {in.offset, in.offset + size},
                                                   context_.loop.executor().recent());
      context_.caches.told_reader(inode);
      if (shown < size) context_.caches.ends().told_end(inode, request.header().pid);
    }
    if (request.succeed_now_with_bytes(buffer.span().first(shown))) {
      context_.counters.bytes_read += *length;
      break;
    }
    // While an answer is held the kernel is made to forget where the end is.
    settled = 0;
    can_settle = fills_pages;
    if (!co_await context_.filesystem->glocks().lock_space().wait_until_certain())
      co_return context_.refuse(request, Error(Errand::is_called_off() ? EINTR : EIO));
  }
  reading.reset();
  buffer.reset();
  if (leaves_a_time) co_await context_.operations().attributes.accessed(inode);
}

/// Before the answer to an append at an end that the kernel does not know. It then takes the file for endless, and
/// shows zeros to a reader that has just been given the last page and has not looked at the size yet.
Task<void> FileRequests::let_readers_finish(BlockNo inode) {
  constexpr Duration kLongestLook = std::chrono::milliseconds(1);
  if (InodeRef known = context_.filesystem->inodes().find(inode))
    co_await context_.loop.executor().sleep_until(known->told.to_reader + kLongestLook);
  context_.caches.ends().note_append(inode);
}

/// Before a WRITE is answered that was carried out: what the kernel has in pages must be what the file has there. After
/// an asynchronous O_DIRECT write the kernel does not check itself whether a process has read the pages meanwhile.
Task<void> FileRequests::settle_pages(const Request& request, const fuse_write_in& in) {
  const BlockNo inode = context_.inode_of(request);
  // What comes from a page must not wait for it.
  if ((in.write_flags & FUSE_WRITE_CACHE) != 0) co_return;
  const bool at_unknown_end = context_.caches.shared() && in.offset >= Channel::kEndless;
  if (FileHandles::is_direct(in.fh) || goes_past_pages(in) || at_unknown_end) {
    // What goes through pages may have locked one, at the place that the kernel has chosen.
    if (context_.caches.pages().may_know_data(inode))
      co_await context_.caches.pages().drop_data(inode, at_unknown_end ? Channel::kEndless : 0);
    if (at_unknown_end) co_await let_readers_finish(inode);
  } else if (in.size >= kPageBytes && context_.caches.shared()) {
    context_.caches.pages().told_data(inode);
  }
}

/// After a failed O_DIRECT write beyond the end the kernel cuts the file off there (fuse_do_truncate()). The request
/// looks like ftruncate(2), but comes from the same thread at once, and what it cuts off may be another node's by now.
std::optional<std::uint32_t> FileRequests::cut_after_failed_write(const Request& request) {
  const auto& in = request.fixed<fuse_setattr_in>();
  if ((in.valid & (FATTR_SIZE | FATTR_FH)) != (FATTR_SIZE | FATTR_FH)) return std::nullopt;
  const auto failed = failed_writes_.extract(in.fh);
  if (failed.empty() || failed.mapped().thread != request.header().pid) return std::nullopt;
  return failed.mapped().sizes_lost;
}

void FileRequests::note_failed_write(const Request& request) {
  InodeRef known = context_.filesystem->inodes().find(context_.inode_of(request));
  if (!context_.caches.shared() || known == nullptr) return;
  const std::uint64_t handle = request.fixed<fuse_write_in>().fh;
  failed_writes_[handle] = {.thread = request.header().pid, .sizes_lost = known->told.sizes_lost};
}

FileOperations::WriteHow FileRequests::how_to_write(const Request& request) const {
  const auto& in = request.fixed<fuse_write_in>();
  FileOperations::WriteHow how;
  how.flags = static_cast<int>(in.flags);
  // Of O_DSYNC, RWF_DSYNC and the mount option sync the flags tell (fuse_write_flags()). After a write through pages
  // the kernel sends an FSYNC as well (fuse_cache_write_iter()), but none after asynchronous O_DIRECT, nor after
  // FOPEN_DIRECT_IO (fuse_direct_write_iter()).
  if (!FileHandles::is_direct(in.fh) && (how.flags & O_DIRECT) == 0) how.flags &= ~O_SYNC;
  // Beyond the end that the kernel knows: of RWF_APPEND it says nothing.
  if (context_.caches.shared() && in.offset >= Channel::kEndless) how.flags |= O_APPEND;
  how.from_pages = (in.write_flags & FUSE_WRITE_CACHE) != 0;
  how.write_back = (context_.agreed & FUSE_WRITEBACK_CACHE) != 0 && (in.write_flags & FUSE_WRITE_CACHE) != 0;
  how.kill_set_ids = (in.write_flags & FUSE_WRITE_KILL_SUIDGID) != 0;
  // The flag comes with every direct write of a process without CAP_FSETID (fuse_direct_io()), and to find out which
  // user that is may cost more than the write.
  if (how.kill_set_ids) how.caller = [&request] { return caller_of(request, 0); };
  return how;
}

WritesUnderWay::Write::What FileRequests::describe_write(const Request& request) const {
  const auto& in = request.fixed<fuse_write_in>();
  const BlockNo inode = context_.inode_of(request);
  const bool from_pages = (in.write_flags & FUSE_WRITE_CACHE) != 0;
  const bool at_unknown_end = context_.caches.shared() && in.offset >= Channel::kEndless;
  const bool through_pages = !from_pages && !FileHandles::is_direct(in.fh) && !goes_past_pages(in);
  WritesUnderWay::Write::What what{
      .inode = inode,
      .offset = in.offset,
      .data = request.message().payload(),
      .thread = request.header().pid,
      // Where no other node writes, the kernel appends at the right offset.
      .appends = !from_pages && context_.caches.shared() && ((in.flags & O_APPEND) != 0 || at_unknown_end),
      .from_pages = from_pages,
      .locks_page = !from_pages && (!FileHandles::is_direct(in.fh) || at_unknown_end),
      .suspects = {}};
  if (through_pages && !what.appends) {
    what.suspects = context_.caches.pages().refilled().suspects(inode, {in.offset, in.offset + in.size},
                                                                context_.loop.executor().recent());
  }
  return what;
}

Task<void> FileRequests::write(Request request) {
  auto in = request.fixed<fuse_write_in>();
  const BlockNo inode = context_.inode_of(request);
  KernelPages& pages = context_.caches.pages();
  if (request.message().payload().size() != in.size) co_return context_.refuse(request, Error(EIO));
  if (goes_past_pages(in) && context_.settings.follows_client) follower_.note(request.header().pid);
  FileOperations::WriteHow how = how_to_write(request);
  // A second attempt goes where the first one went.
  const bool may_append_unsaid = context_.caches.shared() && !how.from_pages && !request.message().is_repeated();
  WritesUnderWay::Write under_way(pages.writes(), describe_write(request),
                                  may_append_unsaid ? context_.caches.ends().view() : nullptr);
  const std::span<const std::byte> data = under_way.data();
  how.writer = &under_way;
  const fuse_write_out all{.size = in.size, .padding = 0};
  EarlyAnswer early(context_, request, std::as_bytes(std::span(&all, 1)));
  how.sequel = &early;
  Result<std::size_t> written = co_await context_.operations().files.write(inode, in.offset, data, how);
  // Of an O_DIRECT write the kernel takes nothing but all or an error. Of one from pages it does not even look how much
  // was written (fuse_writepage_end()): msync(2) would succeed.
  const bool all_or_error = goes_past_pages(in) || how.from_pages;
  while (written && *written < data.size() && all_or_error) {
    const auto more =
        co_await context_.operations().files.write(inode, in.offset + *written, data.subspan(*written), how);
    written = more ? Result<std::size_t>(*written + *more) : more;
  }
  if (under_way.has_appended()) context_.channel.stop_withholding(request.header().unique);
  if (request.message().is_repeated()) failed_writes_.erase(in.fh);
  if (!written) {
    if (goes_past_pages(in)) note_failed_write(request);
    context_.refuse(request, written.error());
    if (under_way.was_shown()) co_await pages.drop_data(inode);
    co_return;
  }
  context_.counters.bytes_written += *written;
  if (early.settle()) co_return;
  if (under_way.suspects() && !under_way.has_appended())
    co_await pages.drop_suspects(under_way, context_.caches.ends().view());
  co_await settle_pages(request, in);
  if (!how.from_pages) pages.note_writer_answered(inode);
  request.succeed_with(fuse_write_out{.size = static_cast<std::uint32_t>(*written), .padding = 0});
  // A process that appends through pages has filled those where the kernel took the end to be, and keeps one locked
  // until the answer.
  if (under_way.has_appended() && !FileHandles::is_direct(in.fh)) co_await pages.drop_data(inode);
}

Task<void> FileRequests::fsync(Request request) {
  bool data_only = (request.fixed<fuse_fsync_in>().fsync_flags & FUSE_FSYNC_FDATASYNC) != 0;
  Result<> done = co_await context_.operations().files.fsync(context_.inode_of(request), data_only);
  if (!done) co_return context_.refuse(request, done.error());
  request.succeed();
}

Task<void> FileRequests::fsync_directory(Request request) {
  Result<> done = co_await context_.operations().files.fsync_directory(context_.inode_of(request));
  if (!done) co_return context_.refuse(request, done.error());
  request.succeed();
}

/// While it waits no file system of the host can be unmounted that sync(2) has yet to come to. What was written is
/// stable, whichever node has the locks by then.
Task<void> FileRequests::sync_all(Request request) {
  request.regardless();
  Result<> done = co_await context_.operations().sync();
  if (!done) co_return context_.refuse(request, done.error());
  request.succeed();
}

Task<void> FileRequests::allocate(Request request) {
  auto in = request.fixed<fuse_fallocate_in>();
  Result<> done = co_await context_.operations().files.fallocate(context_.inode_of(request), static_cast<int>(in.mode),
                                                                 in.offset, in.length);
  if (done && FileHandles::is_synchronous(in.fh))
    done = co_await context_.operations().files.fsync(context_.inode_of(request), true);
  if (!done) co_return context_.refuse(request, done.error());
  request.succeed();
}

Task<void> FileRequests::seek(Request request) {
  auto in = request.fixed<fuse_lseek_in>();
  if (in.whence != SEEK_DATA && in.whence != SEEK_HOLE) co_return context_.refuse(request, Error(EINVAL));
  // What was stored to pages over a hole the kernel has not told yet.
  if (context_.caches.pages().may_have_changed_data(context_.inode_of(request)))
    co_await context_.caches.pages().drop_data(context_.inode_of(request));
  Result<std::uint64_t> found =
      co_await context_.operations().files.seek(context_.inode_of(request), in.offset, static_cast<int>(in.whence));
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

/// Comes at every close(2), where locks are served.
Task<void> FileRequests::flush(Request request) {
  if (!context_.locks.served()) co_return request.fail(ENOSYS);
  request.regardless();
  co_await context_.locks.closed(context_.inode_of(request), request.fixed<fuse_flush_in>().lock_owner);
  request.succeed();
}

Task<void> FileRequests::copy_range(Request request) {
  auto in = request.fixed<fuse_copy_file_range_in>();
  if (in.flags != 0) co_return context_.refuse(request, Error(EINVAL));
  std::size_t length = std::min<std::uint64_t>(in.len, kMaxCopyBytes);
  const BlockNo to = context_.numbers.to_inode(in.nodeid_out);
  if (context_.is_lost(to, in.fh_out)) co_return context_.refuse(request, Error(EIO));
  Result<std::size_t> copied =
      co_await context_.operations().files.copy_range(context_.inode_of(request), in.off_in, to, in.off_out, length);
  if (copied && FileHandles::is_synchronous(in.fh_out)) {
    if (Result<> stable = co_await context_.operations().files.fsync(to, true); !stable)
      copied = std::unexpected(std::move(stable).error());
  }
  if (!copied) co_return context_.refuse(request, copied.error());
  request.succeed_with(fuse_write_out{.size = static_cast<std::uint32_t>(*copied), .padding = 0});
}

}  // namespace corral
