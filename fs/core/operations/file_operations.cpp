#include "fs/core/operations/file_operations.h"

#include <algorithm>

#include <fcntl.h>
#include <linux/falloc.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fs/core/data/direct_growth.h"
#include "fs/core/data/partial_blocks.h"
#include "fs/core/data/read_windows.h"
#include "fs/core/data/shared_tail.h"
#include "fs/core/data/tree_node.h"
#include "fs/core/file_maps.h"
#include "fs/core/file_stamps.h"
#include "fs/core/filesystem.h"
#include "fs/core/unsynced_inodes.h"

namespace corral {

using namespace ondisk;

namespace {
/// The most bytes that one copy_range() call copies. The caller repeats the call.
constexpr std::size_t kCopyLimitBytes = 16u << 20;
/// Each step waits for one round trip to the disk.
constexpr std::size_t kCopyStepBytes = 8u << 20;
/// The kernel fills a request before it begins the next, so a shorter one is the last of its system call.
constexpr std::size_t kLeastFirstPartBytes = 128u << 10;
constexpr int kPunchHole = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;
/// The indirect blocks that SEEK_HOLE reads while it holds the glock.
constexpr std::uint64_t kSeekStepNodes = 128;

/// Writes the log blocks beside the data, which saves a round trip. The log header still waits for ordered data. The
/// fsync that follows reports any error.
Task<void> commit_allocation(const Volume& volume, const BlockOwner& file) {
  if (volume.options.data == DataMode::ordered && file.contents_logged_in() > volume.journal->committed_set())
    static_cast<void>(co_await volume.journal->flush());
}

/// Allocating writes queue for the exclusive glock between those that share it, so each small group of sharers would
/// wait for its own indirect blocks. A newcomer therefore joins the present sharers, only to start its read.
Task<void> read_pointers_before_turn(Filesystem& filesystem, InodeRef inode, std::uint64_t offset) {
  std::optional<GlockHolder> joined = inode->glock().try_join(GlockMode::deferred);
  if (!joined) co_return;
  Result<LockedInode> locked = co_await filesystem.inodes().read(std::move(inode), *std::move(joined));
  if (!locked) co_return;
  locked->keep_data_version();
  if (locked->is_regular() && !locked->is_stuffed())
    TreeNodes(filesystem.volume(), *locked).read_ahead_towards(offset / filesystem.volume().geometry.block_size());
}

/// True if the file needs no check under the exclusive glock. Mapped files are immutable.
bool is_plain_file(const LockedInode& inode) {
  return inode.is_regular() && (inode.dinode().flags & (kDinodeImmutable | kDinodeTruncateInProgress)) == 0;
}

bool wants_to_write(int flags) {
  return (flags & O_ACCMODE) != O_RDONLY;
}

std::optional<BlockCopy> take_tail_copy(const LockedInode& locked) {
  SharedTail* tail = locked.inode().tail.get();
  return tail != nullptr ? tail->take(locked) : std::nullopt;
}

/// The copy was read beside the dinode, so it is the file's last block only if the dinode leads to its address.
Task<void> adopt_tail_copy(Filesystem& fs, const LockedInode& locked, const BlockCopy& tail, PartialBlocks& copies) {
  if (locked.is_stuffed() || locked.is_journaled_data()) co_return;
  const std::uint64_t size = locked.size_bytes();
  const std::uint32_t block_size = fs.volume().geometry.block_size();
  const Result<MappedRun> last = co_await fs.tree().map(locked, FileBlock(size / block_size), 1);
  if (last && !last->is_hole() && last->start == tail.address)
    copies.insert(size / block_size, tail.bytes.span(), size % block_size);
}

Task<void> note_append(Filesystem& fs, const LockedInode& locked, std::uint64_t size_before) {
  const std::uint64_t size = locked.size_bytes();
  const std::uint32_t block_size = fs.volume().geometry.block_size();
  if (locked.is_stuffed() || locked.is_journaled_data() || size % block_size == 0) co_return;
  std::unique_ptr<SharedTail>& tail = locked.inode().tail;
  if (!tail) tail = std::make_unique<SharedTail>();
  if (!tail->appended(size_before, size)) co_return;
  const Result<MappedRun> last = co_await fs.tree().map(locked, FileBlock(size / block_size), 1);
  if (last && !last->is_hole()) tail->expect(last->start);
}
}  // namespace

FileOperations::FileOperations(Filesystem& filesystem, KernelInodes& inodes, AttributeOperations& attributes)
    : fs_(filesystem),
      inodes_(inodes),
      attributes_(attributes),
      windows_(std::make_unique<ReadWindows>()),
      partial_blocks_(std::make_unique<PartialBlockTable>()) {}

FileOperations::~FileOperations() = default;

Task<Result<FileOperations::OpenedFile>> FileOperations::open(BlockNo inode, int flags) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  const bool writes = wants_to_write(flags);
  const bool exclusive = writes && fs_.glocks().clustered() && fs_.volume().writable();
  CO_TRY(LockedInode locked, co_await inodes_.lock(held, exclusive ? GlockMode::exclusive : GlockMode::shared));
  if (writes || (flags & O_TRUNC) != 0) {
    CO_TRY_VOID(fs_.volume().check_writable());
    const std::uint32_t bits = locked.dinode().flags;
    if ((bits & kDinodeImmutable) != 0) co_return fail(EPERM);
    if ((bits & kDinodeAppendOnly) != 0 && ((flags & O_APPEND) == 0 || (flags & O_TRUNC) != 0)) co_return fail(EPERM);
  }
  locked.keep_data_version();
  ++locked.inode().opens;
  if (writes) ++locked.inode().writers;
  if (exclusive) fs_.allocator().expect_allocations();
  co_return OpenedFile{.access_is_due = attributes_.access_is_due(locked),
                       .size_bytes = locked.size_bytes(),
                       .changed_at = attributes_of(locked.dinode(), fs_.volume().geometry).mtime};
}

void FileOperations::release(BlockNo inode, int flags) {
  InodeRef known = fs_.inodes().find(inode);
  if (known == nullptr || known->opens == 0) return;
  if (wants_to_write(flags) && known->writers != 0) --known->writers;
  if (--known->opens == 0) {
    kept_windows_.closed(fs_.inodes(), *known);
    known->stamp = 0;
    windows_->drop(inode);
    partial_blocks_->drop(inode);
  }
  fs_.reclaimer().reclaim_if_unused(known);
}

Task<Result<>> FileOperations::stamp(BlockNo inode) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  CO_TRY(const InodeRef known, co_await inodes_.verify(held));
  if (known->stamp == 0) known->stamp = 1 + fs_.volume().random.below(~std::uint64_t{0});
  fs_.data().note_stamp(*known);
  CO_TRY(LockedInode locked, co_await inodes_.lock(held, GlockMode::shared));
  const bool is_unstamped = stamp_of(locked.dinode()) == 0;
  locked.release();
  // Another stamp stays until the first write or lock. A second qemu opens a running guest's image, and is then
  // refused.
  if (is_unstamped) CO_TRY_VOID(co_await lock_and_stamp(held));
  fs_.allocator().expect_orphans();
  co_return co_await fsync(inode, true);
}

Task<void> FileOperations::note_lock(BlockNo inode) {
  const Result<InodeHold> held = inodes_.hold(inode);
  if (!held) co_return;
  {
    const auto locked = co_await inodes_.lock(*held, GlockMode::shared);
    if (!locked || has_own_stamp(*locked)) co_return;
  }
  // A process that gets an error here, as on a read-only mount, cannot change the file either.
  static_cast<void>(co_await lock_and_stamp(*held));
}

Task<void> FileOperations::unstamp(BlockNo inode) {
  const InodeRef known = fs_.inodes().find(inode);
  if (known == nullptr || known->stamp == 0 || known->opens != 1) co_return;
  const std::uint64_t own = std::exchange(known->stamp, 0);
  const auto changing = fs_.volume().try_change();
  std::optional<GlockHolder> holder = known->glock().try_acquire(GlockMode::exclusive);
  if (!changing || !holder) co_return;
  const auto locked = co_await fs_.inodes().read(known, *std::move(holder));
  if (locked && stamp_of(locked->dinode()) == own) static_cast<void>(co_await put_own_stamp(fs_.volume(), *locked));
}

Task<Result<>> FileOperations::lock_and_stamp(const InodeHold& inode) {
  CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
  CO_TRY(const LockedInode locked, co_await inodes_.lock_to_change(inode));
  co_return co_await put_own_stamp(fs_.volume(), locked);
}

Task<Result<LockedInode>> FileOperations::lock_to_read_data(const InodeHold& inode) {
  CO_TRY(InodeRef known, co_await inodes_.verify(inode));
  auto shared_is_enough = [this, &known] {
    return known->writers == 0 || known->glock().node_mode() == GlockMode::exclusive || !fs_.glocks().clustered() ||
           !fs_.volume().writable();
  };
  if (shared_is_enough()) {
    CO_TRY(LockedInode locked, co_await inodes_.lock(known, GlockMode::shared));
    if (shared_is_enough()) {
      if (!FileMaps::may_be_marked(locked)) co_return locked;
      CO_TRY(const bool marked, co_await fs_.maps().is_marked(locked));
      if (!marked) co_return locked;
    }
  }
  // Locking in EX clears a stale `corral map` marker left by a dead node.
  CO_TRY(LockedInode locked, co_await inodes_.lock(known, GlockMode::exclusive));
  if (!FileMaps::may_be_marked(locked)) co_return locked;
  CO_TRY(const bool marked, co_await fs_.maps().is_marked(locked));
  if (marked) co_return fail(ETXTBSY);
  co_return locked;
}

Task<Result<std::size_t>> FileOperations::read(BlockNo inode, std::uint64_t offset, std::span<std::byte> out) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  CO_TRY(LockedInode locked, co_await lock_to_read_data(held));
  if (locked.is_directory()) co_return fail(EISDIR);
  if (!locked.is_regular()) co_return fail(EINVAL);
  co_return co_await fs_.data().read(locked, offset, out);
}

Task<Result<std::size_t>> FileOperations::read_with_readahead(BlockNo inode, std::uint64_t offset,
                                                              std::span<std::byte> out) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  CO_TRY(const LockedInode locked, co_await lock_to_read_data(held));
  if (!locked.is_regular()) co_return fail(locked.is_directory() ? EISDIR : EINVAL);
  co_return co_await windows_->read(fs_.data(), locked, offset, out, fs_.volume().options.cache_bytes);
}

Task<Result<std::size_t>> FileOperations::read_directly(BlockNo inode, Transfer transfer, bool leaves_a_time) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  CO_TRY(const InodeRef known, co_await inodes_.verify(held));
  const GlockMode mode = known->writers != 0 ? GlockMode::deferred : GlockMode::shared;
  std::optional<std::size_t> length;
  {
    CO_TRY(LockedInode locked, co_await inodes_.lock(known, mode));
    locked.keep_data_version();
    if (is_plain_file(locked)) {
      if (leaves_a_time && mode == GlockMode::deferred) co_await attributes_.set_access_time(locked);
      leaves_a_time = leaves_a_time && mode == GlockMode::shared && attributes_.access_is_due(locked);
      CO_TRY(length, co_await fs_.data().transfer(locked, transfer));
    }
  }
  if (!length) {
    CO_TRY(length, co_await read(inode, transfer.offset_bytes, transfer.memory));
  }
  if (leaves_a_time) co_await attributes_.accessed(inode);
  co_return *length;
}

/// The state of one write() call.
struct FileOperations::Write {
  std::uint64_t offset;
  std::span<const std::byte> data;
  WriteHow how;
  std::shared_ptr<PendingWrites> in_flight{};              ///< what write_alone() has left to the device
  std::optional<Completion<Result<std::size_t>>> grown{};  ///< set by the Growth that it has joined

  bool is_plain_direct() const {
    return (how.flags & (O_DIRECT | O_APPEND)) == O_DIRECT && !how.from_pages && !how.write_back;
  }
  bool appends() const { return (how.flags & O_APPEND) != 0 && !how.write_back; }
  bool is_synchronous() const { return (how.flags & (O_SYNC | O_DSYNC)) != 0 && !how.write_back; }
  /// Adds the flags that are known only once the file is locked.
  void complete_flags(const LockedInode& locked) {
    if ((locked.dinode().flags & kDinodeSync) != 0 && !how.from_pages) how.flags |= O_DSYNC;
    if (locked.inode().stamp != 0) how.flags |= O_DSYNC;
  }
};

/// The writes of one DirectGrowth. The first has checked the file for all of them.
struct FileOperations::Growth {
  const LockedInode& locked;
  DirectGrowth parts;
  std::vector<Write*> writes{};
};

bool FileOperations::join_growth(BlockNo inode, Write& write) {
  const auto found = growths_.find(inode);
  const std::shared_ptr<Growth> growth = found != growths_.end() ? found->second.lock() : nullptr;
  if (!growth) return false;
  write.complete_flags(growth->locked);
  const WriteHow& first = growth->writes.empty() ? write.how : growth->writes.front()->how;
  if (write.how.flags != first.flags || write.how.kill_set_ids != first.kill_set_ids) return false;
  if (!growth->parts.add(write.offset, write.data)) return false;
  growth->writes.push_back(&write);
  write.grown.emplace(fs_.volume().executor);
  if (write.how.writer != nullptr) write.how.writer->queued();
  return true;
}

Task<Result<std::size_t>> FileOperations::lead_growth(const LockedInode& locked, Write& write) {
  const auto growth = std::make_shared<Growth>(Growth{locked, DirectGrowth(fs_.volume().executor, write.offset)});
  growths_[locked.address()] = growth;
  const bool joined = join_growth(locked.address(), write);
  CHECK_INVARIANT(joined);
  const std::vector<DirectGrowth::Part> parts = co_await growth->parts.run(fs_.data(), locked);
  growths_.erase(locked.address());
  for (std::size_t i = 0; i < parts.size(); ++i) {
    const DirectGrowth::Part& part = parts[i];
    Write& one = *growth->writes[i];
    if (part.written != 0 && one.how.writer != nullptr)
      one.how.writer->written(part.offset, part.written, part.size_before);
    one.grown->set(part.error && part.written == 0 ? std::unexpected(*part.error) : Result<std::size_t>(part.written));
  }
  co_return co_await write.grown->wait();
}

Task<Result<std::size_t>> FileOperations::write(BlockNo inode, std::uint64_t offset, std::span<const std::byte> data,
                                                WriteHow how) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  Write write{.offset = offset, .data = data, .how = how};
  std::optional<std::size_t> written;
  {
    CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
    if (write.is_plain_direct() && join_growth(inode, write)) {
      const Result<std::size_t> grown = co_await write.grown->wait();
      // EINTR means that the first write's process was killed before anything had changed.
      if (grown || grown.error().code() != EINTR) {
        CancellationToken::begin_to_change();
        CO_TRY(written, grown);
      }
    } else if (write.is_plain_direct()) {
      CO_TRY(written, co_await write_concurrently(held, write));
    }
    if (!written) {
      const Result<std::size_t> placed = co_await write_alone(held, write);
      // The inode is unlocked by now, so the allocating writes of a VM overlap on the device.
      Scope commit(fs_.volume().executor);
      if (placed && write.in_flight && write.is_synchronous())
        commit.spawn(commit_allocation(fs_.volume(), held.reference()->glock().blocks()));
      const Result<> stored = write.in_flight ? co_await finish_pending(write.in_flight) : Result<>{};
      // A reader may have copied the bytes from this request's memory.
      if (!stored) windows_->drop(inode);
      co_await commit.join();
      CO_TRY_VOID(stored);
      CO_TRY(written, placed);
    }
  }
  if (write.is_synchronous()) CO_TRY_VOID(co_await fsync(inode, (how.flags & O_SYNC) != O_SYNC));
  co_return *written;
}

/// Returns nullopt if the write would change more than the file's data and timestamps.
Task<Result<std::optional<std::size_t>>> FileOperations::write_concurrently(const InodeHold& inode, Write& write) {
  if (inode.reference()->glock().contended()) co_await read_pointers_before_turn(fs_, inode.reference(), write.offset);
  CO_TRY(LockedInode locked, co_await inodes_.lock(inode, GlockMode::deferred));
  take_tail_copy(locked);
  windows_->writing(locked, write.offset, write.data.size());
  partial_blocks_->drop(locked.address());
  if (!is_plain_file(locked) || write.offset >= locked.size_bytes()) co_return std::nullopt;
  if (!has_own_stamp(locked) || co_await attributes_.has_privileges(locked)) co_return std::nullopt;
  write.complete_flags(locked);
  const UnsyncedInodes::DataChange unsynced(fs_.volume(), locked.inode(), write.is_synchronous());
  const Transfer transfer{.offset_bytes = write.offset,
                          .memory = {const_cast<std::byte*>(write.data.data()), write.data.size()},
                          .writes = true,
                          .completion_hook = write.is_synchronous() ? nullptr : write.how.completion_hook};
  CO_TRY(const std::optional<std::size_t> written, co_await fs_.data().transfer(locked, transfer));
  if (written && write.how.writer != nullptr) write.how.writer->written(write.offset, *written, locked.size_bytes());
  co_return written;
}

Task<Result<std::size_t>> FileOperations::write_alone(const InodeHold& inode, Write& write) {
  const WriteHow& how = write.how;
  CO_TRY(LockedInode locked, co_await inodes_.lock_to_change(inode));
  if (!locked.is_regular()) co_return fail(EINVAL);
  if (!how.from_pages && (locked.dinode().flags & kDinodeImmutable) != 0) co_return fail(EPERM);
  std::span<const std::byte> data = write.data;
  if (how.from_pages && !how.write_back) {
    // Stores through a mapping never extend a file. The kernel's i_size may be stale and too large.
    if (write.offset >= locked.size_bytes()) co_return data.size();
    data = data.first(std::min<std::uint64_t>(data.size(), locked.size_bytes() - write.offset));
  }
  CO_TRY_VOID(co_await put_own_stamp(fs_.volume(), locked));
  write.complete_flags(locked);
  locked.set_synchronous(write.is_synchronous());
  const UnsyncedInodes::DataChange unsynced(fs_.volume(), locked);
  const Caller caller = how.caller && (locked.mode_bits() & S_ISGID) != 0 ? how.caller() : Caller{};
  // The stores may be older than the privileges. Local filesystems drop none for a mapping either.
  if (!how.from_pages) CO_TRY_VOID(co_await attributes_.drop_privileges(locked, how.kill_set_ids, caller));
  const std::uint64_t size_before = locked.size_bytes();
  const bool append_only = (locked.dinode().flags & kDinodeAppendOnly) != 0;
  if (write.appends() && !append_only && how.writer != nullptr && how.writer->keeps_offset(size_before))
    write.how.flags &= ~O_APPEND;
  if (write.appends()) write.offset = locked.size_bytes();
  const std::optional<BlockCopy> tail = take_tail_copy(locked);
  windows_->writing(locked, write.offset, data.size());
  PartialBlocks copies = partial_blocks_->take(locked, fs_.volume().geometry.block_size());
  if (write.is_plain_direct() && !write.is_synchronous() && write.offset >= size_before &&
      data.size() >= kLeastFirstPartBytes)
    co_return co_await lead_growth(locked, write);
  const bool direct = (how.flags & O_DIRECT) != 0 && !how.write_back;
  if (direct) write.in_flight = std::make_shared<PendingWrites>(fs_.volume().executor);
  if (tail) co_await adopt_tail_copy(fs_, locked, *tail, copies);
  if (!direct) co_await copies.load(fs_.data(), locked, write.offset, data.size());
  const FileData::WriteOptions options{.direct = direct,
                                       .keep_times = how.write_back,
                                       .in_flight = write.in_flight,
                                       .copies = &copies,
                                       .keeps_backlog_short = !direct && will_stall_others(locked.inode())};
  CO_TRY(const std::size_t written, co_await fs_.data().write(locked, write.offset, data, options));
  // A direct write may still fail, and then leaves the old bytes.
  if (!direct) {
    copies.written(write.offset, data.first(written));
    partial_blocks_->keep(locked, std::move(copies), fs_.volume().options.cache_bytes);
  }
  if (how.writer != nullptr) how.writer->written(write.offset, written, size_before);
  if (write.offset == size_before && !direct && fs_.glocks().clustered())
    co_await note_append(fs_, locked, size_before);
  co_return written == data.size() ? write.data.size() : written;
}

/// A thread that never calls fsync loses nothing, so its rewrites of a block still merge in memory.
bool FileOperations::will_stall_others(const Inode& inode) const {
  const std::uint32_t thread = CancellationToken::current_thread();
  return inode.writers > 1 && thread != 0 && syncing_threads_.at(thread % syncing_threads_.size()) == thread;
}

Task<Result<>> FileOperations::write_allocated(BlockNo inode, std::uint64_t offset, std::span<const std::byte> data,
                                               WriteHow how) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  while (!data.empty()) {
    CO_TRY(LockedInode locked, co_await inodes_.lock(held, GlockMode::shared));
    CO_TRY(Extent extent, co_await extent_at(locked, offset, data.size()));
    locked.release();
    if (extent.bytes == 0) break;
    if (!extent.is_hole) {
      CO_TRY(extent.bytes, co_await write(inode, offset, data.first(extent.bytes), how));
    }
    offset += extent.bytes;
    data = data.subspan(extent.bytes);
  }
  co_return Result<>{};
}

Task<Result<>> FileOperations::fsync(BlockNo inode, bool data_only) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  const InodeRef& known = held.reference();
  if (const std::uint32_t thread = CancellationToken::current_thread(); thread != 0)
    syncing_threads_.at(thread % syncing_threads_.size()) = thread;
  if (fs_.volume().withdrawn) co_return fail(EIO);
  if (fs_.volume().journal == nullptr) co_return Result<>{};
  CO_TRY_VOID(co_await fs_.data().write_back(*known));
  co_return co_await fs_.volume().journal->flush_with_device(known->glock().blocks(), data_only);
}

Task<Result<>> FileOperations::fsync_directory(BlockNo inode) {
  if (fs_.inodes().find(inode) == nullptr) co_return fail(ESTALE);
  if (fs_.volume().withdrawn) co_return fail(EIO);
  if (fs_.volume().journal == nullptr) co_return Result<>{};
  co_return co_await fs_.volume().journal->flush_with_device();
}

Task<Result<>> FileOperations::fallocate(BlockNo inode, int mode, std::uint64_t offset, std::uint64_t length) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  FileData::Allocation allocation{.mode = mode, .offset = offset, .length = length};
  while (!allocation.is_done) {
    CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
    CO_TRY(LockedInode locked, co_await inodes_.lock_to_change(held));
    if (!locked.is_regular()) co_return fail(locked.is_directory() ? EISDIR : ENODEV);
    const std::uint32_t bits = locked.dinode().flags;
    if ((bits & kDinodeImmutable) != 0) co_return fail(EPERM);
    if ((bits & kDinodeAppendOnly) != 0 && (mode & ~FALLOC_FL_KEEP_SIZE) != 0) co_return fail(EPERM);
    locked.set_synchronous(locked.inode().stamp != 0);
    // A guest's image has blocks in the resource groups of each host that it has run on.
    if (locked.inode().stamp != 0)
      allocation.make_orphan = std::bind_front(&NameOperations::create_orphan, &fs_.operations().names);
    CO_TRY_VOID(co_await attributes_.drop_privileges(locked, false, {}));
    CO_TRY_VOID(co_await put_own_stamp(fs_.volume(), locked));
    {
      const UnsyncedInodes::DataChange unsynced(fs_.volume(), locked);
      CO_TRY_VOID(co_await fs_.data().allocate_for_a_while(locked, allocation));
    }
    if (!allocation.is_done || !locked.is_synchronous()) continue;
    UnsyncedInodes* unsynced = fs_.volume().unsynced;
    if (!allocation.needs_only_commit || unsynced == nullptr || !unsynced->defer_punch(locked.inode(), offset, length))
      CO_TRY_VOID(co_await fsync(inode, true));
  }
  co_return Result<>{};
}

Task<Result<>> FileOperations::repeat_punches(InodeRef inode, std::uint64_t stamp, std::vector<DeferredPunch> punches) {
  CO_TRY_VOID(fs_.volume().check_writable());
  // No request has taken the data glock for this change, and other nodes may have cached the bytes during the outage.
  const GlockRef data_glock = fs_.glocks().get(GlockType::data, inode->address().value);
  CO_TRY(const GlockHolder evicting, co_await data_glock->acquire(GlockMode::deferred));
  CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
  CO_TRY(const LockedInode locked, co_await fs_.inodes().lock(std::move(inode), GlockMode::exclusive));
  if (stamp == 0 || stamp_of(locked.dinode()) != stamp) co_return fail(EBUSY, "it was changed or locked meanwhile");
  for (const DeferredPunch& punch : punches)
    CO_TRY_VOID(co_await fs_.data().allocate(locked, kPunchHole, punch.offset, punch.length));
  CO_TRY_VOID(co_await fs_.data().write_back(locked.inode()));
  co_return co_await fs_.volume().journal->flush_with_device();
}

/// A search for a hole may read the whole block map, so it releases the glock between its steps. What it has passed was
/// data during this call. A search for data skips null pointers, and so reads little.
Task<Result<std::uint64_t>> FileOperations::seek(BlockNo inode, std::uint64_t offset, int whence) {
  CO_TRY(const InodeHold held, inodes_.hold(inode));
  if (whence != SEEK_DATA && whence != SEEK_HOLE) co_return fail(EINVAL);
  const Geometry& geometry = fs_.volume().geometry;
  const std::uint64_t step = kSeekStepNodes * geometry.indirect_pointers() * geometry.block_size();
  for (std::uint64_t position = offset;; position += step) {
    if (position != offset) co_await fs_.volume().executor.yield();
    CO_TRY(const LockedInode locked, co_await inodes_.lock(held, GlockMode::shared));
    if (!locked.is_regular()) co_return fail(EINVAL);
    const std::uint64_t size = locked.size_bytes();
    if (whence == SEEK_DATA || offset >= size || locked.is_stuffed())
      co_return co_await fs_.data().seek(locked, offset, whence == SEEK_DATA);
    CO_TRY(const bool has_no_hole, co_await fs_.tree().has_no_hole(locked, geometry.blocks_for(size)));
    if (has_no_hole || position >= size) co_return size;
    CO_TRY(const std::uint64_t found, co_await fs_.data().seek(locked, position, false, position + step));
    if (found < position + step) co_return found;
  }
}

Task<Result<std::size_t>> FileOperations::copy_range(BlockNo from, std::uint64_t from_offset, BlockNo to,
                                                     std::uint64_t to_offset, std::size_t length) {
  CO_TRY(const InodeHold source, inodes_.hold(from));
  CO_TRY(const InodeHold target, inodes_.hold(to));
  length = std::min(length, kCopyLimitBytes);
  AlignedBuffer buffer(std::min(length, kCopyStepBytes), false);
  std::size_t copied = 0;
  while (copied < length && (copied == 0 || !CancellationToken::is_abandoned())) {
    const OptionalStep optional;
    const std::size_t step = std::min(buffer.size(), length - copied);
    const auto done =
        co_await copy_step(source, from_offset + copied, target, to_offset + copied, buffer.span().first(step));
    if (!done && copied == 0) co_return done;
    if (done.value_or(0) == 0) break;
    copied += *done;
  }
  co_return copied;
}

/// Past EOF the extent is empty.
Task<Result<FileOperations::Extent>> FileOperations::extent_at(const LockedInode& inode, std::uint64_t offset,
                                                               std::size_t most) {
  if (offset >= inode.size_bytes()) co_return Extent{0, true};
  const std::uint64_t end = offset + std::min<std::uint64_t>(most, inode.size_bytes() - offset);
  CO_TRY(const std::uint64_t hole, co_await fs_.data().seek(inode, offset, false, end));
  if (hole > offset) co_return Extent{hole - offset, false};
  const Result<std::uint64_t> data = co_await fs_.data().seek(inode, offset, true, end);
  if (!data && data.error().code() != ENXIO) co_return std::unexpected(data.error());
  co_return Extent{data.value_or(end) - offset, true};
}

/// Copies at most one extent of the source. Returns 0 at its EOF.
Task<Result<std::size_t>> FileOperations::copy_step(const InodeHold& from, std::uint64_t from_offset,
                                                    const InodeHold& to, std::uint64_t to_offset,
                                                    std::span<std::byte> buffer) {
  CO_TRY(LockedInode source, co_await inodes_.lock(from, GlockMode::shared));
  if (!source.is_regular()) co_return fail(EINVAL);
  CO_TRY(Extent extent, co_await extent_at(source, from_offset, buffer.size()));
  source.release();
  if (extent.is_hole && extent.bytes != 0) {
    CO_TRY(const std::size_t kept, co_await keep_hole(to, to_offset, extent.bytes));
    if (kept != 0) co_return kept;
    // Stop the zeros at a block boundary. Otherwise the next step would start in an allocated block again.
    const std::size_t block_size = fs_.volume().geometry.block_size();
    if (const std::size_t within = to_offset % block_size; within != 0)
      extent.bytes = std::min(extent.bytes, block_size - within);
  }
  if (extent.bytes == 0) co_return 0;
  CO_TRY(const std::size_t got, co_await read(from.address(), from_offset, buffer.first(extent.bytes)));
  if (got == 0) co_return 0;
  co_return co_await write(to.address(), to_offset, buffer.first(got), {});
}

/// Has the effect of writing up to `most` zeros, as far as the range is a hole or past EOF. Returns the number of bytes
/// covered. Allocated blocks stay allocated, so a result of 0 means that the caller must write the zeros.
Task<Result<std::size_t>> FileOperations::keep_hole(const InodeHold& inode, std::uint64_t offset, std::size_t most) {
  CO_TRY(const GlockHolder changing, co_await fs_.volume().change());
  CO_TRY(const LockedInode locked, co_await inodes_.lock_to_change(inode));
  // Leave these files to write(), which rejects forbidden changes and makes a change to a stamped file durable.
  if (!is_plain_file(locked) || (locked.dinode().flags & kDinodeAppendOnly) != 0 || locked.inode().stamp != 0)
    co_return 0;
  CO_TRY(const Extent extent, co_await extent_at(locked, offset, most));
  if (!extent.is_hole) co_return 0;
  const UnsyncedInodes::DataChange unsynced(fs_.volume(), locked);
  CO_TRY_VOID(co_await put_own_stamp(fs_.volume(), locked));
  CO_TRY_VOID(co_await attributes_.drop_privileges(locked, false, {}));
  if (extent.bytes == 0) {
    CO_TRY_VOID(co_await fs_.data().truncate(locked, offset + most));
    co_return most;
  }
  // The range is already a hole, so punching it only updates the timestamps.
  CO_TRY_VOID(co_await fs_.data().allocate(locked, kPunchHole, offset, extent.bytes));
  co_return extent.bytes;
}

}  // namespace corral
