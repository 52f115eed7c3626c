#include "fs/fuse/cache/size_sync.h"

#include "fs/fuse/cache/cached_file.h"
#include "fs/fuse/cache/link_counts.h"

namespace corral {

namespace {
/// Intervals between read-backs. Only speed depends on them.
constexpr Duration kFirstPoll = std::chrono::microseconds(200);
constexpr Duration kLongestPoll = std::chrono::milliseconds(20);
/// For speed only: how long a pin is kept while the size cannot be read.
constexpr Duration kLongestIdlePin = std::chrono::seconds(1);

Task<void> unpin_later(Executor& executor, InodeLock::Pin& pin, bool& pinned) {
  co_await executor.sleep_for(kLongestIdlePin);
  pin = {};
  pinned = false;
}

bool can_overtake_write(CachedFile& file) {
  const KernelSize& kernel = file.known().size;
  return kernel.trust() == KernelSize::Trust::exposed && kernel.reply() == KernelSize::Reply::none &&
         kernel.call() == KernelSize::Call::none && file.lock().holder() == nullptr;
}

Task<void> notify_size(CachedFile& file, std::uint64_t size) {
  co_await file.context().control.raise_size(file.node(), size);
}

Duration next_poll(Duration last) {
  return std::min(2 * last, kLongestPoll);
}
}  // namespace

void SizeSync::observe(std::uint64_t size) {
  const KernelSize& kernel = file_.known().size;
  if (size != last_size_.value_or(kernel.expected())) {
    note_stale_eof(std::min(size, kernel.low()));
    resized_elsewhere_ = true;
  }
  last_size_ = size;
}

/// An append holds the inode lock from reading i_size to its reply (fuse_dio_lock(), fuse_cache_write_iter()). So each
/// one that follows the barrier reads the i_size that is known here.
Task<void> SizeSync::outwait_stale_appends() {
  const WaitScope waiting(WaitKind::locks);
  const KernelSize& kernel = file_.known().size;
  const auto is_current = [&] { return !kernel.is_lost() && !kernel.is_changing() && is_own_size(kernel.expected()); };
  if (!stale_eof_ || file_.handles().writing == 0 || !is_current()) co_return;
  const InodeLock::Pin pin = co_await file_.lock().pin(InodeLock::Wanted::for_lowering);
  const bool is_barrier = pin.holder() != nullptr && pin.holder()->kind == InodeLock::Kind::passive;
  if (is_barrier && is_current() && kernel.is_exact()) forget_stale_eof();
}

KernelSize::Plan SizeSync::plan(std::uint64_t size, Goal goal) const {
  const HandleCounts& handles = file_.handles();
  const InodeLock::Holder* holder = file_.lock().holder();
  return file_.known().size.plan(size, goal,
                                 {.any = handles.writing != 0,
                                  .buffered = handles.buffered_writing != 0,
                                  .dirty_pages = handles.dirtying != 0 && file_.known().cached_end != 0,
                                  .truncate = holder != nullptr && holder->kind == InodeLock::Kind::truncate,
                                  .beside_readers = handles.reading != 0});
}

bool SizeSync::needs_inode_lock(std::uint64_t size) const {
  return plan(size, Goal::exact).needs_pin;
}

/// Nothing here can read the file, and lseek(2) waits for the inode lock. This makes racing appends cheap.
bool SizeSync::defer_growth() {
  const InodeLock::Holder* holder = file_.lock().holder();
  if (holder == nullptr || !holder->is_direct_write() || file_.handles().reading != 0) return false;
  distrust_notices();
  growth_deferred_ = true;
  return true;
}

/// A notice spares this node the glock, which the sender would have to flush its journal to give up. Its size is
/// current if nothing but this sender has changed the file since the size was last read here.
Task<Result<>> SizeSync::follow_growth(NodeSet sender, std::uint64_t size) {
  if (size == 0) {
    // The sender is a reader (show_everywhere()).
    CO_TRY(const Attributes attributes, co_await file_.attributes());
    co_await show(attributes.size_bytes);
    co_return Result<>{};
  }
  const Hint hint = sender == trusted_sender_ ? Hint{sender, size, trust_} : Hint{};
  if (hint.sender == 0) ++trust_;
  trusted_sender_ = sender;
  co_return co_await settle(Goal::at_least, hint, {});
}

/// The sender may be unable to give up the data glock before its truncate is replied to, because its kernel holds
/// write-back until then. So this must not wait for anything here that waits for that glock.
Task<void> SizeSync::follow_truncate(std::uint64_t size) {
  CacheContext& context = file_.context();
  const KernelSize& kernel = file_.known().size;
  distrust_notices();
  const auto settled = std::make_shared<Event>(context.executor);
  truncated_to_ = size;
  file_.spawn(settle_and_set(settled));
  Time stuck_since = context.executor.now();
  for (Duration interval = 5 * kFirstPoll; !co_await settled->wait_until(context.executor.now() + interval);
       interval = next_poll(interval)) {
    // A request that races with the truncate holds the lock. i_size is settled right after it.
    const InodeLock::Holder* holder = file_.lock().holder();
    if (holder != nullptr && (holder->kind == InodeLock::Kind::write || holder->kind == InodeLock::Kind::change)) break;
    // A direct write within i_size may hold it too, and does not count as the holder.
    if (holder == nullptr && file_.lock().is_awaited() && file_.handles().pending_writes != 0) break;
    // The server's call, or the reply to a chmod or link, has set i_size and waits for a READ's page.
    const bool is_setting =
        kernel.is_changing() ? kernel.high() == size : kernel.reply_sets_size() && kernel.expected() == size;
    if (is_setting && (file_.pages().has_waiting_fills() || file_.handles().pending_writes != 0)) {
      const auto seen = co_await file_.peek();
      if (seen && seen->size == size) break;
    }
    // The call for an earlier size may wait for a READ's page. So may a write that holds the lock and has sent no
    // request yet.
    const bool unseen_holder =
        (file_.handles().writing != 0 || kernel.reply_drops_pages()) && file_.lock().is_awaited() && holder == nullptr;
    const bool behind_earlier = kernel.is_changing() && kernel.low() == kernel.high() && kernel.high() != size;
    const Time now = context.executor.now();
    if (!(behind_earlier || unseen_holder) || file_.pages().fail_waiting_fills(now - stuck_since)) stuck_since = now;
  }
  if (truncated_to_ == size) truncated_to_.reset();
}

void SizeSync::overtake_write() {
  if (can_overtake_write(file_) && !std::exchange(overtaking_, true))
    file_.spawn(store_unpinned(file_.known().size.expected()));
}

/// The notification may come to wait for the page of a later READ, and that READ for the next write's raise.
Task<void> SizeSync::store_unpinned(std::uint64_t size) {
  Executor& executor = file_.context().executor;
  Scope stores(executor);
  stores.spawn(notify_size(file_, size));
  for (Duration interval = kFirstPoll; stores.running() != 0; interval = next_poll(interval)) {
    co_await executor.sleep_for(interval);
    if (stores.running() == 0 || !can_overtake_write(file_) || file_.known().size.expected() <= size) continue;
    size = file_.known().size.expected();
    stores.spawn(notify_size(file_, size));
  }
  overtaking_ = false;
  changed_.notify_all();
}

Task<void> SizeSync::outwait_overtaking() {
  while (overtaking_)
    co_await changed_.wait();
}

bool SizeSync::admit_fill(std::uint64_t offset, std::span<const std::byte> bytes) {
  for (Refresh& refresh : refreshes_) {
    const ByteRange page = file_.context().pages_of(refresh.size, 0);
    const std::uint64_t end = std::min(page.end, offset + bytes.size());
    if (refresh.returned.is_set() || refresh.size < offset || refresh.size >= end) continue;
    const auto rest = bytes.subspan(refresh.size - offset, end - refresh.size);
    if (std::ranges::all_of(rest, [](std::byte byte) { return byte == std::byte{0}; })) continue;
    if (file_.known().size.high() > refresh.size) {
      if (!std::exchange(refresh.is_deadlocked, true)) changed_.notify_all();
      return false;
    }
    refresh.hides_data = true;
  }
  return true;
}

bool SizeSync::is_cutting_page() const {
  bool cuts = false;
  for (const Refresh& refresh : refreshes_) {
    if (refresh.returned.is_set()) continue;
    if (refresh.is_deadlocked) return false;
    cuts |= refresh.size % file_.context().page_bytes != 0;
  }
  return cuts;
}

Task<void> SizeSync::settle_and_set(std::shared_ptr<Event> settled) {
  static_cast<void>(co_await settle(Goal::exact));
  settled->set();
}

Task<Result<std::uint64_t>> SizeSync::target_size(Hint hint) {
  // Cached pages are newer than the notice, since the sender held the data glock.
  const bool trusted = hint.sender != 0 && hint.sender == trusted_sender_ && hint.trust == trust_;
  if (trusted && file_.known().cached_end == 0) co_return hint.size;
  CO_TRY(const Attributes attributes, co_await file_.attributes());
  co_return attributes.size_bytes;
}

/// The creating thread holds the directory's lock until it has applied its reply.
Task<void> SizeSync::outwait_creation() {
  const BlockNo directory = file_.known().created_in;
  if (directory == BlockNo{}) co_return;
  co_await file_.context().pass_directory_lock(directory);
  file_.known().created_in = {};
}

Task<Result<>> SizeSync::settle(Goal goal, Hint hint, InodeLock::Pin pin) {
  CacheContext& context = file_.context();
  const KernelSize& kernel = file_.known().size;
  co_await outwait_creation();
  const bool is_holder = pin.holder() != nullptr;
  OwnDescriptors::Hold hold = file_.descriptors().hold();
  if (!is_holder) hold = co_await file_.descriptors().open_ahead();
  // An empty pin that pin() has returned shows that the lock can have no holder.
  for (bool pinned = is_holder; !context.cut_off;) {
    // The size may take until the cluster has quorum again. A process that waits for the inode lock cannot be killed.
    std::optional<Scope> timer;
    if (pinned && !is_holder) timer.emplace(context.executor).spawn(unpin_later(context.executor, pin, pinned));
    Mutex::Guard guard = co_await mutex_.lock();
    CO_TRY(std::uint64_t size, co_await target_size(hint));
    timer.reset();
    if (!pinned && kernel.may_be_settled_by_reply(size, goal)) {
      co_await read_back();
      CO_TRY(size, co_await target_size(hint));
    }
    observe(size);
    const KernelSize::Plan next = plan(size, goal);
    const bool lowers = next.step == KernelSize::Plan::Step::lower;

    const auto wanted = lowers ? InodeLock::Wanted::for_lowering : InodeLock::Wanted::any_holder;
    if (next.needs_pin && (!pinned || (pin.holder() != nullptr && !file_.lock().suits(*pin.holder(), wanted)))) {
      // The present holder may need the mutex for its own reply.
      guard.release();
      pin = {};
      pin = co_await file_.lock().pin(wanted);
      pinned = true;
      continue;
    }
    const bool truncate_pending = pin.holder() != nullptr && pin.holder()->kind == InodeLock::Kind::truncate;
    if (lowers && !truncate_pending) {
      if (!co_await lower(size)) continue;
    } else if (size > kernel.low()) {
      co_await raise(size, pin);
    }
    if (goal == Goal::exact) missed_notices_ = false;
    co_return Result<>{};
  }
  co_return fail(EIO);
}

/// A file with a writer has survived only because no other node has changed it.
void SizeSync::resume() {
  missed_notices_ = file_.handles().writing == 0 && file_.context().control.reaches_mount();
  settle_in_background();
}

/// After their GETATTR, read(2) and lseek(2) go by i_size and not by the reply (fuse_cache_read_iter(),
/// fuse_file_llseek()). No write can interfere, because an OPEN ends this state before its reply. Once a reply to
/// SETATTR or LINK has carried the size, it is no longer lost.
Task<Result<>> SizeSync::catch_up() {
  KernelSize& kernel = file_.known().size;
  while (!file_.context().cut_off) {
    const Mutex::Guard guard = co_await mutex_.lock();
    if (!missed_notices_ || !kernel.is_lost()) co_return Result<>{};
    CO_TRY(const std::uint64_t size, co_await target_size({}));
    const auto seen = co_await file_.peek();
    if (!seen) {
      if (co_await file_.should_retry(seen.error())) continue;
      co_return Result<>{};
    }
    // Only lseek(2) needs the lowering, and it cannot hold the inode lock beside another request.
    if (seen->size == size || (seen->size > size && file_.lock().holder() != nullptr)) co_return Result<>{};
    bool is_applied = true;
    if (seen->size < size)
      co_await raise(size, {});
    else
      is_applied = co_await lower(size);
    // Only a pin proves that the kernel has applied the last incarnation's replies.
    kernel.lose_track(0);
    kernel.lose_track(kLastByte);
    settle_in_background();
    if (is_applied) co_return Result<>{};
  }
  co_return fail(EIO);
}

void SizeSync::settle_in_background() {
  settle_again_ = true;
  if (!std::exchange(settling_, true)) file_.spawn(settle_and_signal());
}

Task<void> SizeSync::settle_and_signal() {
  while (std::exchange(settle_again_, false)) {
    // A failure means that the node has lost its locks, or that the file is gone.
    static_cast<void>(co_await settle(Goal::exact));
  }
  settling_ = false;
  changed_.notify_all();
}

/// A reply that lowers i_size may be applied while its thread keeps the inode lock and waits for a page. That page's
/// READ waits until i_size is known to be low, so a barrier could not tell.
Task<void> SizeSync::read_back() {
  CacheContext& context = file_.context();
  KernelSize& kernel = file_.known().size;
  if (!context.control.reaches_mount()) co_return;
  for (Duration interval = kFirstPoll;; interval = next_poll(interval)) {
    const auto seen = co_await file_.peek();
    if (seen) kernel.saw(seen->size);
    if (!seen || !kernel.reply_lowers() || context.cut_off) break;
    co_await context.executor.sleep_for(interval);
  }
  changed_.notify_all();
}

/// It runs outside the mutex, whose holder may be waiting for the READ that calls this.
Task<std::optional<std::uint64_t>> SizeSync::look() {
  const std::uint32_t holders = file_.lock().holders_seen();
  const auto seen = co_await file_.descriptors().during(file_.peek());
  KernelSize& kernel = file_.known().size;
  if (seen && !kernel.is_changing() && holders == file_.lock().holders_seen()) kernel.saw(seen->size);
  co_return seen ? std::optional(seen->size) : std::nullopt;
}

bool SizeSync::may_lag_behind(std::uint64_t size, std::uint32_t thread) const {
  const KernelSize& kernel = file_.known().size;
  const HandleCounts& handles = file_.handles();
  // Otherwise i_size may also lack a growth that has returned.
  const bool is_kept_true = handles.all > handles.opening && !kernel.is_lost() && !missed_notices_;
  // A thread applies its reply before it sends another request.
  const bool is_applied = thread != 0 && thread == file_.lock().last_thread() && size <= kernel.expected();
  return size > kernel.low() && !is_applied && handles.reading != 0 && is_kept_true &&
         file_.context().control.reaches_mount();
}

Task<void> SizeSync::show(std::uint64_t size) {
  const WaitScope waiting(WaitKind::locks);
  // A lowering in flight may aim at a size from before this growth, and `low` follows it only afterwards.
  const bool may_fall_short =
      file_.known().size.call() == KernelSize::Call::lowering && (refreshes_.empty() || refreshes_.back().size < size);
  if (size <= file_.known().size.low() && !may_fall_short) co_return;
  // Usually the kernel has applied the write's reply, and the read need not wait for the inode lock.
  if (file_.context().control.reaches_mount() && !may_fall_short) {
    if (co_await look() >= size) co_return;
  }
  // It fails only if this node's handles of the file have become useless.
  static_cast<void>(co_await settle(Goal::at_least));
}

bool SizeSync::is_shown_everywhere(std::uint64_t end) const {
  return end <= shown_ && shown_at_ == file_.inode_demotions();
}

/// The reader cannot tell whether the growth has returned, so it repeats the writer's notice. It leaves the size out,
/// because a truncate may overtake it.
Task<void> SizeSync::show_everywhere() {
  const WaitScope waiting(WaitKind::locks);
  const Mutex::Guard guard = co_await showing_.lock();
  const std::uint32_t distrusts = distrusts_;
  const std::uint32_t demotions = file_.inode_demotions();
  const Result<Attributes> attributes = co_await file_.attributes();
  if (!attributes) co_return;
  if (attributes->size_bytes > shown_) {
    co_await show(attributes->size_bytes);
    co_await file_.repeat_growth_notice();
  }
  if (distrusts != distrusts_) co_return;
  shown_ = attributes->size_bytes;
  shown_at_ = demotions;
}

/// Returns when i_size is seen to be this size, or when the call that sets it has returned.
Task<void> SizeSync::poll_until(std::uint64_t size, Event& returned) {
  CacheContext& context = file_.context();
  for (Duration interval = kFirstPoll; !co_await returned.wait_until(context.executor.now() + interval);
       interval = next_poll(interval)) {
    const auto seen = co_await file_.peek();
    if (context.cut_off || (seen && seen->size == size)) co_return;
  }
}

Task<void> SizeSync::raise(std::uint64_t size, const InodeLock::Pin& pin) {
  CacheContext& context = file_.context();
  KernelSize& kernel = file_.known().size;
  const OwnDescriptors::Hold hold = file_.descriptors().hold();
  const bool may_be_raised = kernel.high() >= size;
  kernel.prepare_raise(size);
  // The kernel zeroes the last page past i_size at various times. Those zeros must not come into view.
  const bool can_evict = pin.holder() == nullptr || !file_.lock().holds_write_back(*pin.holder());
  if (size > kernel.expected() && kernel.expected() % context.page_bytes != 0 && can_evict)
    co_await file_.pages().evict(context.pages_of(kernel.expected(), 1), pin);
  // This must follow without a wait. It keeps that page from being filled and written back again (passes_growth()).
  kernel.begin_raise();
  if (file_.pages().has_padding_readers()) co_await file_.pages().outwait_padding_readers();
  const std::optional<ByteRange> unasked = file_.pages().unasked(kernel.expected(), size);
  // A pinned buffered write refers to its own pages.
  if (unasked) co_await file_.pages().drop_unasked(*unasked, pin.holder() == nullptr || !pin.holder()->offset);
  const auto returned = std::make_shared<Event>(context.executor);
  // The notification raises i_size and then waits for the last page, which the pinned write or a READ may keep locked.
  // A peek proves that it has run: no reply in flight reaches this size, and further replies are withheld.
  Result<KernelControl::Seen> seen = KernelControl::Seen{};
  const bool can_poll = context.control.reaches_mount();
  if (can_poll && may_be_raised) seen = co_await file_.peek();
  if (!can_poll) {
    co_await store(size, returned);
  } else if (!seen || seen->size < size) {
    file_.spawn(store(size, returned));
    co_await poll_until(size, *returned);
  }
  kernel.end_raise(size);
  changed_.notify_all();
  // A reader may have left one since.
  if (unasked) co_await file_.pages().drop_unasked(*unasked, false);
}

Task<void> SizeSync::store(std::uint64_t size, std::shared_ptr<Event> returned) {
  if (!co_await file_.context().control.raise_size(file_.node(), size)) file_.known().size.will_instantiate(size);
  returned->set();
}

Task<void> SizeSync::refresh(Result<>& outcome, Event& returned) {
  outcome = co_await file_.context().control.refresh(file_.descriptors().target());
  returned.set();
  changed_.notify_all();
}

/// Waits for the refreshes, unless the file is truncated again. They may wait for a READ, and that READ for the new
/// size, or for the data glock of a node whose truncate waits for this one.
Task<std::optional<std::uint64_t>> SizeSync::truncated_during_refreshes() {
  const auto hides_data = [](const Refresh& refresh) { return refresh.hides_data && !refresh.returned.is_set(); };
  for (Refresh& refresh : refreshes_) {
    while (!refresh.returned.is_set()) {
      if (co_await refresh.returned.wait_until(file_.context().executor.now() + kLongestPoll)) break;
      const Result<Attributes> attributes = co_await file_.attributes();
      if (!attributes) continue;
      const std::uint64_t size = attributes->size_bytes;
      const std::uint64_t high = file_.known().size.high();
      if (size < high || (size > high && size == truncated_to_ && std::ranges::none_of(refreshes_, hides_data)))
        co_return size;
    }
  }
  co_return std::nullopt;
}

/// Returns false if the kernel has discarded the reply. The cause may be a request that waits for the mutex.
Task<bool> SizeSync::lower(std::uint64_t size) {
  CacheContext& context = file_.context();
  KernelSize& kernel = file_.known().size;
  kernel.begin_lowering(size);
  // Without file handles nothing can be done here. The next attribute reply lowers i_size.
  bool done = !context.control.reaches_mount();
  if (done && kernel.expected() > size) size_before_lowering_ = std::max(size_before_lowering_, kernel.expected());
  if (!done) {
    co_await outwait_overtaking();
    Result<> refreshed;
    Scope calls(context.executor);
    for (std::optional<std::uint64_t> next = size; next; next = co_await truncated_during_refreshes()) {
      size = *next;
      kernel.may_reach(size);
      file_.pages().note_shrink();
      // Otherwise a demotion would invalidate them during the call.
      if (bool& cached = file_.known().attributes) cached = !context.channel.invalidate_attributes(file_.node());
      Event& returned = refreshes_.emplace_back(context.executor, size).returned;
      calls.spawn(refresh(refreshed, returned));
      // Having set i_size, the kernel waits for the pages past it, and their READs wait for `high`.
      co_await poll_until(size, returned);
      refreshes_.back().is_decided = true;
      if (!returned.is_set()) kernel.saw_lowered(size);
      changed_.notify_all();
    }
    const std::uint64_t least = std::ranges::min_element(refreshes_, {}, &Refresh::size)->size;
    if (const auto unasked = file_.pages().unasked(least, size)) co_await file_.pages().drop_unasked(*unasked, false);
    const auto seen = refreshed ? co_await file_.peek() : std::unexpected(refreshed.error());
    if (seen)
      done = seen->size == size;
    else
      done = !co_await file_.should_retry(seen.error());
  }
  refreshes_.clear();
  kernel.end_lowering(size, done);
  changed_.notify_all();
  co_return done;
}

Task<void> SizeSync::refresh_attributes(std::uint32_t least_nlink) {
  CacheContext& context = file_.context();
  OwnDescriptors::Hold hold = file_.descriptors().hold();
  for (Duration interval = kFirstPoll; context.control.reaches_mount() && !CancellationToken::is_cancelled();
       interval = next_poll(interval)) {
    Mutex::Guard guard = co_await mutex_.lock();
    if (!co_await context.control.refresh(file_.descriptors().target())) break;
    const auto seen = co_await file_.peek();
    if (!seen) break;
    file_.known().permissions = seen->permissions;
    if (seen->permissions == refreshed_permissions_ && seen->nlink >= std::min(least_nlink, refreshed_nlink_)) break;
    guard.release();
    co_await context.executor.sleep_for(interval);
  }
  co_await file_.descriptors().end_before_reply(std::move(hold));
}

Task<Result<Attributes>> SizeSync::attributes_for_refresh(const LinkCounts& links) {
  std::uint64_t size = refreshes_.empty() ? 0 : refreshes_.back().size;
  if (refreshes_.empty()) {
    // If i_size changes after this look, the kernel discards the reply.
    CO_TRY(const KernelControl::Seen seen, co_await file_.peek());
    size = seen.size;
  }
  CO_TRY(Attributes attributes, co_await file_.attributes());
  attributes.size_bytes = size;
  refreshed_permissions_ = permissions_of(attributes);
  refreshed_nlink_ = attributes.nlink = links.safe_count(attributes);
  co_return attributes;
}

}  // namespace corral
