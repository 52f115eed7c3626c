#include "fs/fuse/cache/cached_file.h"

#include <fcntl.h>

namespace corral {

namespace {
/// For speed only: how long requests wait behind a demotion before they are served under the old mode.
constexpr Duration kFirstServeDelay = std::chrono::milliseconds(1);
constexpr Duration kLongestServeDelay = std::chrono::milliseconds(100);
constexpr Duration kBetweenFillChecks = std::chrono::milliseconds(1);
constexpr Duration kBetweenSizeChecks = std::chrono::milliseconds(20);
/// For speed only: a writer counts as idle after so many direct reads of other nodes. Their new handles are then
/// cached, as before its first write. Both kinds of handle are coherent (FileRequests::bypasses_page_cache()).
constexpr std::uint32_t kMostIdleWriteBacks = 4096;

using State = CachedFile::State;
constexpr unsigned states(auto... some) {
  return ((1U << std::to_underlying(some)) | ...);
}

/// What must have ended before the node gives up the exclusive data glock, even if no page is cached.
enum class Awaits : std::uint8_t {
  nothing,
  reply,  ///< a reply that drops or zeroes pages, which would hold the other node's data by then
  write,  ///< that, and a write(2) that the kernel has split
};
struct Rules {
  unsigned next_states;
  bool evicts_for_reader;  ///< a demotion to shared evicts the pages too, because a handle could write them
  Awaits awaits;
};
/// By State. A parallel state begins only beside no cached handle, and ends with the last writable handle.
constexpr std::array<Rules, 6> kRules{{
    /* closed */ {states(State::clean), false, Awaits::nothing},
    /* clean */ {states(State::closed, State::mappable, State::buffered, State::parallel), false, Awaits::reply},
    /* mappable */ {states(State::clean, State::buffered, State::parallel_mappable), true, Awaits::reply},
    /* buffered */ {states(State::clean, State::mappable), true, Awaits::write},
    /* parallel */ {states(State::clean, State::parallel_mappable), false, Awaits::reply},
    /* parallel_mappable */ {states(State::clean, State::parallel), true, Awaits::reply},
}};
const Rules& rules_of(State state) {
  return kRules[std::to_underlying(state)];
}

/// Tells whether the node has had an inode glock in one mode, which no other node wanted, since this object was made.
class UnchangedMode {
 public:
  explicit UnchangedMode(GlockRef glock)
      : glock_(std::move(glock)), version_(glock_->peer_handles().version), was_wanted_(glock_->wanted_elsewhere()) {}
  bool is(GlockMode mode) const {
    return !was_wanted_ && !glock_->wanted_elsewhere() && glock_->node_mode() == mode &&
           glock_->peer_handles().version == version_;
  }
  PeerHandles& peers() const { return glock_->peer_handles(); }

 private:
  GlockRef glock_;
  std::uint32_t version_;
  bool was_wanted_;
};
}  // namespace

CachedFile::CachedFile(CacheContext& context, BlockNo inode, std::shared_ptr<KnownToKernel> known)
    : context_(context),
      inode_(inode),
      known_(std::move(known)),
      lock_(*this, context.executor),
      pages_(*this, context.executor),
      size_(*this, context.executor),
      serve_delay_(kFirstServeDelay) {}

/// Asserts the invariants of each state.
State CachedFile::state_for(bool parallel) const {
  CHECK_INVARIANT(std::max(handles_.reading, handles_.writing) <= handles_.all);
  CHECK_INVARIANT(handles_.buffered_reading <= handles_.reading && handles_.page_writing <= handles_.writing);
  CHECK_INVARIANT(std::max(handles_.buffered_writing, handles_.dirtying) <= handles_.page_writing);
  CHECK_INVARIANT(!parallel || (handles_.writing != 0 && !has_cached_handles()));
  if (handles_.buffered_writing != 0) return State::buffered;
  CHECK_INVARIANT(handles_.page_writing == handles_.dirtying);
  if (handles_.dirtying != 0) return parallel ? State::parallel_mappable : State::mappable;
  if (parallel) return State::parallel;
  return handles_.all != 0 ? State::clean : State::closed;
}

void CachedFile::change_state(bool parallel) {
  const State next = state_for(parallel);
  CHECK_INVARIANT(next == state_ || (rules_of(state_).next_states & states(next)) != 0);
  state_ = next;
  if (next == State::closed) descriptors_.close();
}

void CachedFile::set_handles(const HandleCounts& handles, bool parallel) {
  handles_ = handles;
  state_ = state_for(parallel);
}

void CachedFile::count_open(int step) {
  handles_.all += step;
  change_state(is_parallel());
}

void CachedFile::count_handle(std::uint32_t flags, bool direct, int step) {
  const std::uint32_t access = flags & O_ACCMODE;
  if (access != O_WRONLY) handles_.reading += step;
  if (access != O_WRONLY && !direct) handles_.buffered_reading += step;
  if (access != O_WRONLY && direct) pages_.expect_silent_drops();
  if (access != O_RDONLY && state_ != State::buffered) harmless_gaps_ = context_.gaps.count();
  if (access != O_RDONLY) handles_.writing += step;
  if (access != O_RDONLY && !direct) handles_.buffered_writing += step;
  if (can_dirty(flags, direct)) handles_.dirtying += step;
  if (can_write_pages(flags, direct)) handles_.page_writing += step;
  change_state(is_parallel() && handles_.writing != 0);
}

bool CachedFile::may_become_parallel() const {
  return context_.has_parallel_writes && context_.control.counts_pages() && handles_.writing != 0 &&
         !has_cached_handles();
}

bool CachedFile::allow_parallel_writes(std::uint32_t flags) {
  if ((flags & O_ACCMODE) == O_RDONLY || (flags & (O_DIRECT | O_APPEND)) != O_DIRECT) return false;
  if (is_parallel()) return true;
  if (!may_become_parallel() || !context_.control.reaches_mount() || descriptors_.may_open_cached()) return false;
  change_state(true);
  descriptors_.close_for_parallel_writes();
  return true;
}

bool CachedFile::can_write_pages(std::uint32_t flags, bool direct) const {
  return can_dirty(flags, direct) || ((flags & O_ACCMODE) != O_RDONLY && !direct);
}

bool CachedFile::can_dirty(std::uint32_t flags, bool direct) const {
  return (flags & O_ACCMODE) == O_RDWR && (!direct || context_.maps_direct_handles);
}

Task<void> CachedFile::keep_alive(std::shared_ptr<CachedFile> file, Task<void> task) {
  // Work on an inode that the kernel has forgotten, or of a lost incarnation, can only reach the kernel.
  const CacheContext& context = file->context_;
  Result<InodeHold> held = fail(ESTALE);
  if (!context.cut_off && context.filesystem != nullptr) held = context.filesystem->inodes().hold(file->inode_);
  Task<void> work = std::move(task);  // its frame must go before the file
  co_await work;
}

Task<bool> CachedFile::should_retry(Error error) {
  if (context_.is_final(error)) co_return false;
  if (!std::exchange(failure_logged_, true))
    context_.filesystem->volume().log.warning(
        "inode {}: a system call on this mount failed: {}; requests for this file wait until it succeeds", inode_.value,
        error.describe());
  co_await context_.executor.sleep_for(CacheContext::kBetweenRetries);
  co_return true;
}

/// A mapping dirties a page without a request, so pages that could be dirtied exclude every other node's. Pages beside
/// a buffered writer do too: their eviction needs a pin, and the inode lock's holder may need the exclusive glock.
bool CachedFile::must_exclude_readers() const {
  return handles_.page_writing > handles_.upgrading && context_.filesystem->volume().writable();
}

/// An older kernel hides the copies of dirty pages that it has queued during a truncate or an fsync.
bool CachedFile::must_pin_to_evict() const {
  return handles_.page_writing > handles_.upgrading && (state_ == State::buffered || !context_.recent_kernel);
}

GlockMode CachedFile::mode_to_read(const Glock& glock) const {
  return must_exclude_readers() || glock.node_mode() == GlockMode::exclusive ? GlockMode::deferred : GlockMode::shared;
}

/// The pages that a new handle could write must be covered by the exclusive data glock.
Task<Result<>> CachedFile::prepare_pages(bool writes_pages) {
  // An eviction that began without a writer has not pinned the inode lock, or has pinned a truncate, which would hold a
  // dirty page's write-back. One may begin during the wait for the glock.
  const auto must_await_eviction = [this, writes_pages] {
    const bool truncates = lock_.holder() != nullptr && lock_.holder()->kind == InodeLock::Kind::truncate;
    return (handles_.buffered_writing != 0 || (writes_pages && truncates)) && pages_.is_evicting();
  };
  do {
    while (must_await_eviction()) {
      if (CancellationToken::is_cancelled()) co_return fail(EINTR);
      co_await pages_.wait();
    }
    if (writes_pages && known_->cached_end != 0 && context_.filesystem->volume().writable())
      CO_TRY_VOID(co_await lock_data());
  } while (must_await_eviction());
  co_return Result<>{};
}

Task<Result<>> CachedFile::prepare_handle(std::uint64_t size, bool writes_pages) {
  const WaitScope waiting(WaitKind::locks);
  // This may wait for an eviction, and that for a READ, which must therefore not need the exclusive glock yet.
  handles_.upgrading += writes_pages ? 1 : 0;
  const Result<> prepared = co_await prepare_pages(writes_pages);
  handles_.upgrading -= writes_pages ? 1 : 0;
  if (!prepared) co_return prepared;
  const KernelSize& kernel = known_->size;
  if (known_->attributes) size_.note_lowered_by_open();
  if (!kernel.is_heading_for(size) || kernel.is_changing() || size_.has_missed_notices())
    CO_TRY_VOID(co_await size_.settle(SizeSync::Goal::exact));
  if (handles_.all == 1) size_.forget_stale_eof();
  co_return Result<>{};
}

/// Lowering i_size may wait for the inode lock or for an eviction, and either may wait for this READ's page.
bool CachedFile::may_be_deadlocked(const PageCache::Span& fill) const {
  const bool waits_for_unseen_holder = lock_.is_awaited() && lock_.holder() == nullptr && !known_->size.reply_lowers();
  const bool holder_may_need_page = handles_.writing != 0 || known_->size.reply_drops_pages();
  return pages_.blocks_eviction(fill) || known_->size.is_changing() ||
         (holder_may_need_page && waits_for_unseen_holder);
}

/// The file has grown, and i_size is about to follow by the reply to a direct write or by a raise that has already
/// evicted the page. Write-back zeroes a dirty page from i_size on (iomap_writeback_handle_eof()), and the next
/// write-back would store those zeros. An eviction that waits for the page drops it before that. A buffered write
/// cannot be waited for, because it may need the page first. Linux zeroes the page from 6.17 on, which no protocol
/// version shows.
bool CachedFile::passes_growth(const PageCache::Span& fill, std::uint64_t end) const {
  const KernelSize& kernel = known_->size;
  const InodeLock::Holder* holder = lock_.holder();
  const bool is_direct = holder != nullptr ? holder->is_direct_write() : kernel.trust() == KernelSize::Trust::exposed;
  const bool is_due = is_direct || kernel.call() == KernelSize::Call::raising;
  return is_due && handles_.dirtying != 0 && std::min(end, kernel.high()) > kernel.low() && !kernel.is_lost() &&
         !pages_.blocks_eviction(fill) && context_.control.reaches_mount();
}

/// This EIO is no sign of a fence. If onloss=wait withheld it, the deadlock would last for another lease each time.
std::unexpected<Error> CachedFile::fail_fill(const PageCache::Span& fill) {
  context_.channel.stop_withholding(fill.unique);
  return fail(EIO);
}

std::unexpected<Error> CachedFile::refuse_padding(const PageCache::Span& fill) {
  if (!std::exchange(padding_logged_, true))
    context_.filesystem->volume().log.warning(
        "inode {}: another node has truncated this open file; splice and mappings fail at its EOF until it is opened "
        "again; give the mount process CAP_DAC_READ_SEARCH",
        inode_.value);
  return fail_fill(fill);
}

Task<Result<std::size_t>> CachedFile::read_into_pages(PageCache::Span& fill, std::uint64_t offset,
                                                      std::span<std::byte> buffer) {
  if (brake_.refuses(fill.range, context_.page_bytes, context_.executor.recent())) co_return fail_fill(fill);
  std::optional<Time> stuck_since;
  const std::uint64_t size_at_arrival = known_->size.low();
  bool met_shrink = offset >= size_at_arrival;
  while (!CancellationToken::is_cancelled()) {
    if (remote_lowerings_.are_expected()) co_await remote_lowerings_.outwait(&fill);
    if (!pages_.may_fill(fill) && pages_.blocks_eviction(fill)) {
      // The buffered write in its way may be waiting for the demotion that this eviction belongs to.
      const Time now = context_.executor.now();
      stuck_since = stuck_since.value_or(now);
      if (pages_.ends_deadlock(fill, now - *stuck_since)) co_return fail_fill(fill);
      co_await context_.executor.sleep_for(kBetweenFillChecks);
      continue;
    }
    if (!pages_.may_fill(fill)) {
      co_await pages_.wait();
      continue;
    }
    GlockHolder data;
    if (context_.shared) {
      const GlockRef glock = data_glock();
      fill.awaits_data_glock = detail::current_token;
      fill.awaits_since = context_.executor.now();
      Result<GlockHolder> acquired = co_await glock->acquire(mode_to_read(*glock));
      fill.awaits_data_glock = nullptr;
      if (fill.failed) co_return fail_fill(fill);
      CO_TRY(data, std::move(acquired));
    }
    // The kernel reads a page alone if a write has left it partly filled, and does not read ahead of such pages.
    FileOperations& files = context_.filesystem->operations().files;
    Task<Result<std::size_t>> reading = buffer.size() == context_.page_bytes
                                            ? files.read_with_readahead(inode_, offset, buffer)
                                            : files.read(inode_, offset, buffer);
    CO_TRY(const std::size_t length, co_await std::move(reading));
    const bool too_weak = data.held() && must_exclude_readers() && data.glock().node_mode() != GlockMode::exclusive;
    if (too_weak || CancellationToken::is_cancelled() || !pages_.may_fill(fill) || remote_lowerings_.delay(&fill))
      continue;
    // The kernel pads a short reply with zeros, and may discard the EOF that it implies (fuse_read_update_size()).
    if (length < buffer.size() && size_.size_before_lowering() > offset + length) co_return refuse_padding(fill);
    const bool invents_zeros = context_.tracks_files && length < buffer.size() && known_->size.high() > offset + length;
    const bool passes_size = length != 0 && passes_growth(fill, offset + length);
    if (!invents_zeros && !passes_size && size_.admit_fill(offset, buffer.first(length))) {
      pages_.note_filled(fill);
      met_shrink |= offset + length < size_at_arrival;
      if (context_.tracks_files && met_shrink && length < buffer.size()) pages_.note_padding_reader(fill.thread);
      co_return length;
    }
    data.release();
    met_shrink |= invents_zeros;
    fill.past_eof = invents_zeros && length == 0;
    if (known_->size.reply_lowers() || passes_size) co_await size_.look();
    if (passes_size && !passes_growth(fill, offset + length)) continue;
    // A write through a direct handle waits for the written pages before it raises i_size (fuse_direct_io(), from
    // commit b359af8275a9, which stable kernels have too).
    if (passes_size) size_.overtake_write();
    const Time now = context_.executor.now();
    // A raise sets i_size before it locks a page.
    const bool awaits_raise = !invents_zeros && known_->size.call() == KernelSize::Call::raising;
    stuck_since = !awaits_raise && may_be_deadlocked(fill) ? std::optional(stuck_since.value_or(now)) : std::nullopt;
    if (stuck_since && pages_.ends_deadlock(fill, now - *stuck_since)) co_return fail_fill(fill);
    size_.settle_in_background();
    // Two such READs must not keep waking each other.
    const bool was_lowering = known_->size.reply_lowers();
    if (!invents_zeros) co_await context_.executor.sleep_for(kBetweenFillChecks);
    const Time next_check = now + (was_lowering ? kBetweenFillChecks : kBetweenSizeChecks);
    while (invents_zeros && known_->size.high() > offset + length && known_->size.reply_lowers() == was_lowering)
      if (!co_await size_.changed().wait_until(next_check)) break;
  }
  co_return fail(EINTR);
}

namespace {
Task<void> complete(Task<NodeSet> call, std::shared_ptr<Completion<NodeSet>> reply) {
  reply->set(co_await call);
}
}  // namespace

Task<Result<NodeSet>> CachedFile::ask_peers(Task<NodeSet> call) {
  const WaitScope waiting(WaitKind::locks);
  const auto reply = std::make_shared<Completion<NodeSet>>(context_.executor);
  spawn(complete(std::move(call), reply));
  co_await reply->wait_until_set_or_called_off();
  if (!reply->is_set()) co_return fail(EINTR);
  co_return co_await reply->wait();
}

Task<Result<bool>> CachedFile::ask_for_writer() {
  Peers* peers = context_.peers();
  if (peers == nullptr) co_return false;
  // A writer would have the data glock exclusively, and its OPEN would have taken the inode glock.
  const UnchangedMode mode(inode_glock());
  if (data_glock()->node_mode() != GlockMode::unlocked || mode.peers().has_no_writer) co_return false;
  const FileNotice notice{.kind = FileNotice::Kind::write_back, .inode = inode_.value};
  // Only the exclusive holder acknowledges with true, so its word is enough.
  if (last_writer_ != 0) {
    CO_TRY(last_writer_, co_await ask_peers(peers->notify(last_writer_, notice)));
  }
  if (last_writer_ != 0) co_return true;
  CO_TRY(const NodeSet holders, co_await ask_peers(peers->holders({GlockType::data, inode_.value}, GlockMode::shared)));
  if (holders != 0) {
    CO_TRY(last_writer_, co_await ask_peers(peers->notify(holders, notice)));
  }
  if (mode.is(GlockMode::shared) || mode.is(GlockMode::exclusive)) mode.peers().has_no_writer = last_writer_ == 0;
  co_return last_writer_ != 0;
}

Task<bool> CachedFile::write_back_for_reader() {
  // A node that is asked to demote may already have given the glock up.
  const GlockRef glock = data_glock();
  if (handles_.writing == 0 || glock->node_mode() != GlockMode::exclusive || glock->wanted_elsewhere()) co_return false;
  // A writer that has no pages to lose spares the reader a message for each read. Its next change costs one.
  if (known_->cached_end == 0 && ++idle_write_backs_ > kMostIdleWriteBacks) co_return false;
  // After a failure the reader takes the data glock, which evicts the pages.
  co_return (co_await write_back_own_stores()).has_value();
}

Task<Result<>> CachedFile::write_back_own_stores() {
  if (handles_.dirtying == 0 || known_->cached_end == 0) co_return Result<>{};
  if (!context_.control.reaches_mount()) co_return fail(EOPNOTSUPP);
  const OwnDescriptors::Hold hold = descriptors_.hold();
  // Write-back zeroes the page at the EOF from i_size on (iomap_writeback_handle_eof()), and with it the bytes of a
  // buffered write that has yet to raise i_size. Without such a page the reader need not wait for a stalled write.
  CO_TRY(const KernelControl::Seen seen, co_await peek());
  const ByteRange eof_page = context_.pages_of(seen.size, 1);
  // A page that is not cached yet is left out, because it could be filled, dirtied and written to before the call runs.
  const bool covers_eof_page = seen.size != eof_page.begin && pages_.may_be_cached(eof_page);
  const bool endangered = handles_.buffered_writing != 0 && covers_eof_page;
  // An older kernel does not wait for what it holds back, and may do so before the truncate's request has arrived.
  const bool held_back =
      !context_.recent_kernel || (lock_.holder() != nullptr && lock_.holder()->kind == InodeLock::Kind::truncate);
  if (!endangered && !held_back) co_return co_await pages_.write_back(covers_eof_page ? eof_page.end : eof_page.begin);
  // Under a pin that write's bytes have arrived, and the page is dropped afterwards.
  const InodeLock::Pin pin = co_await lock_.pin(InodeLock::Wanted::for_eviction);
  const Result<> written = co_await pages_.write_back(ByteRange::kNoEnd);
  if (pin.holder() != nullptr && pin.holder()->offset)
    co_await pages_.evict({.begin = context_.pages_of(std::min(seen.size, known_->size.expected()), 1).begin}, pin);
  co_return written;
}

Task<Result<>> CachedFile::write_back_all_stores() {
  if (known_->size.high() != 0) CO_TRY_VOID(co_await collect_stores());
  if (handles_.dirtying == 0 || known_->cached_end == 0) co_return Result<>{};
  // The kernel's wait for a frozen write-back could not be cancelled.
  if (Volume& volume = context_.filesystem->volume(); !volume.try_change()) CO_TRY_VOID(co_await volume.change());
  if (!context_.tracks_files)
    co_await pages_.evict(ByteRange{}, InodeLock::Pin());
  else if (!co_await write_back_own_stores())
    co_await drop_pages();
  co_return Result<>{};
}

Task<Result<>> CachedFile::collect_stores() {
  const WaitScope waiting(WaitKind::locks);
  if (!context_.shared) co_return Result<>{};
  const GlockRef glock = data_glock();
  const auto mode = [&] {
    return glock->node_mode() == GlockMode::exclusive ? GlockMode::deferred : GlockMode::shared;
  };
  // GCC 15.3 crashes if these are one condition.
  if (glock->try_acquire(mode())) co_return Result<>{};
  CO_TRY(const bool has_writer, co_await ask_for_writer());
  if (has_writer) co_return Result<>{};
  CO_TRY_VOID(co_await glock->acquire(mode()));
  co_return Result<>{};
}

Task<Result<GlockHolder>> CachedFile::lock_data() {
  if (!context_.shared) co_return GlockHolder();
  idle_write_backs_ = 0;
  const GlockRef glock = data_glock();
  co_return co_await glock->acquire(GlockMode::deferred);
}

Task<Result<NodeSet>> CachedFile::nodes_to_notify() {
  Peers* peers = context_.peers();
  if (peers == nullptr || inode_glock()->peer_handles().audience == NodeSet{0}) co_return 0;
  co_return co_await ask_peers(peers->holders({GlockType::iopen, inode_.value}, GlockMode::exclusive));
}

Task<void> CachedFile::send_notice(FileNotice::Kind kind, std::uint64_t size, NodeSet prepared) {
  Peers* peers = context_.peers();
  if (peers == nullptr) co_return;
  const UnchangedMode mode(inode_glock());
  const std::optional<NodeSet> audience = mode.peers().audience;
  const NodeSet spared = kind == FileNotice::Kind::grown ? mode.peers().deferring : 0;
  if (audience && (*audience & ~spared) == 0 && prepared == 0) co_return;
  // Otherwise nodes that append to one file would hand the glocks over after each record.
  const GlockRef data = data_glock();
  data->begin_finishing();
  NodeSet nodes =
      audience ? *audience : co_await peers->holders({GlockType::iopen, inode_.value}, GlockMode::exclusive);
  nodes = (nodes & ~spared) | prepared;
  Peers::Replies replies;
  if (nodes != 0) replies = co_await peers->poll(nodes, {.kind = kind, .inode = inode_.value, .size = size});
  nodes = replies.interested;
  data->end_finishing();
  if (kind == FileNotice::Kind::truncated && (nodes & ~prepared) != 0 && handles_.dirtying != 0)
    remote_lowerings_.expect(nodes & ~prepared);
  if (!mode.is(GlockMode::exclusive)) co_return;
  mode.peers().audience = nodes | spared;
  mode.peers().deferring = replies.deferring | spared;
}

/// No node can resize the file while this one holds the inode glock shared, and a later OPEN settles its own i_size.
Task<void> CachedFile::repeat_growth_notice() {
  const UnchangedMode mode(inode_glock());
  if (mode.peers().have_size) co_return;
  co_await send_notice(FileNotice::Kind::grown, 0);
  if (mode.is(GlockMode::shared)) mode.peers().have_size = true;
}

Task<void> CachedFile::serve_later(Glock& glock, bool& served) {
  co_await context_.executor.sleep_for(serve_delay_);
  served = true;
  glock.serve_while_invalidating();
}

/// Page locks are not fair, so further READs may get ahead of the lowering (remote_lowerings.h). Beside a writer they
/// may need the exclusive glock, or wait for a write that does.
bool CachedFile::must_finish_lowering(const Glock& glock) const {
  return size_.is_cutting_page() && !context_.cut_off &&
         (glock.node_mode() == GlockMode::exclusive || handles_.writing == 0);
}

std::optional<InodeLock::Wanted> CachedFile::pin_to_leave_exclusive() {
  const Awaits awaits = rules_of(state_).awaits;
  // During a freeze the rest of a write(2) waits for the thaw, and readers must not wait with it.
  if (awaits == Awaits::write && lock_.may_be_within_write() && !context_.cut_off &&
      context_.filesystem->volume().try_change())
    return InodeLock::Wanted::between_writes;
  if (!known_->size.reply_drops_pages()) return std::nullopt;
  if (awaits != Awaits::nothing) return InodeLock::Wanted::for_eviction;
  known_->size.lose_track(known_->size.expected());
  return std::nullopt;
}

Task<void> CachedFile::before_demotion(Glock& glock, GlockMode to) {
  CHECK_INVARIANT(glock.name().type == GlockType::data);
  while (must_finish_lowering(glock)) {
    glock.serve_while_invalidating();
    co_await size_.changed().wait_until(context_.executor.now() + kBetweenSizeChecks);
    glock.serve_while_invalidating(false);
  }
  ++data_demotions_;
  known_->met_writer |= to == GlockMode::unlocked && handles_.buffered_reading != 0 && handles_.writing == 0;
  // A node that holds the data glock shared must not wait for the inode lock: its holder may wait for a READ that needs
  // the glock exclusively.
  const auto wanted = glock.node_mode() == GlockMode::exclusive ? pin_to_leave_exclusive() : std::nullopt;
  const bool loses_pages = known_->cached_end != 0 && (to == GlockMode::unlocked || rules_of(state_).evicts_for_reader);
  if (!loses_pages && !wanted) co_return;
  bool served = false;
  Scope timer(context_.executor);
  timer.spawn(serve_later(glock, served));
  InodeLock::Pin pin;
  if (wanted || must_pin_to_evict()) pin = co_await lock_.pin(wanted.value_or(InodeLock::Wanted::for_eviction));
  co_await pages_.evict(ByteRange{}, pin);
  glock.serve_while_invalidating(false);
  if (loses_pages) brake_.note_lost_pages(context_.executor.now());
  // Serving repeats the demotion, so a busy file needs a longer round each time.
  serve_delay_ = served ? std::min(2 * serve_delay_, kLongestServeDelay) : kFirstServeDelay;
}

bool CachedFile::may_have_unsent_writes() const {
  return context_.gaps.count() != harmless_gaps_ && handles_.buffered_writing != 0 && context_.tracks_files &&
         context_.recent_kernel;
}

bool CachedFile::could_show_unsent_writes(std::uint32_t flags, bool direct) const {
  const std::uint32_t access = flags & O_ACCMODE;
  return access != O_RDONLY && !direct && handles_.reading > (access == O_RDWR ? 1U : 0U) && context_.tracks_files &&
         context_.recent_kernel;
}

Task<void> CachedFile::drop_unknown_pages() {
  const std::uint64_t gaps = context_.gaps.count();
  const InodeLock::Pin pin = co_await lock_.pin(InodeLock::Wanted::without_data_glock);
  co_await pages_.evict_unknown(pin);
  harmless_gaps_ = std::max(harmless_gaps_, gaps);
}

Task<void> CachedFile::drop_pages(InodeLock::Wanted wanted) {
  if (known_->cached_end == 0) co_return;
  InodeLock::Pin pin;
  if (must_pin_to_evict()) pin = co_await lock_.pin(wanted);
  co_await pages_.evict(ByteRange{}, pin);
}

}  // namespace corral
