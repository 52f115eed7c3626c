#include "fuse/kernel_pages.h"

#include <algorithm>
#include <atomic>

#include <unistd.h>

namespace corral {

namespace {
/// Notifications that wait in the kernel at a time. Each waits for requests that are answered without any other.
constexpr std::size_t kMostThreads = 16;
constexpr std::size_t kMostDroppingThreads = 4;
/// One that takes so long, of a file with a WRITE while changes are held up, is taken to wait for that.
constexpr Duration kHeldUpPatience = std::chrono::milliseconds(100);
/// At the thread that drops pages.
constexpr Duration kBetweenLooks = std::chrono::microseconds(50);
/// Pages are of this size or a multiple of it.
constexpr std::uint64_t kPageBytes = 4096;

std::uint64_t rounded_up(std::uint64_t bytes) {
  return (bytes + kPageBytes - 1) / kPageBytes * kPageBytes;
}
}  // namespace

/// One notification on a helper thread.
struct KernelPages::Drop {
  std::atomic<int> thread = 0;  ///< from when it begins
  bool ended = false;
};

KernelPages::KernelPages(KernelSide& side)
    : side_(side),
      writes_(side.loop.executor()),
      data_dropped_(side.loop.executor()),
      reading_ended_(side.loop.executor()),
      threads_(side.loop, kMostThreads),
      dropping_threads_(side.loop, kMostDroppingThreads),
      writers_threads_(side.loop, kMostDroppingThreads) {}

KernelPages::Reading::Reading(KernelPages& pages, BlockNo inode, std::uint64_t offset, std::uint64_t length)
    : pages_(pages),
      place_(pages.readings_.emplace(inode, Range{offset / kPageBytes * kPageBytes, rounded_up(offset + length)})) {}

KernelPages::Reading::~Reading() {
  pages_.readings_.erase(place_);
  pages_.reading_ended_.notify_all();
}

/// All of these bytes (an end of 0: wherever that is) but those of READs that wait.
std::vector<KernelPages::Range> KernelPages::ranges_to_forget(BlockNo inode, Range within) const {
  std::vector<Range> waiting;
  for (auto [place, end] = readings_.equal_range(inode); place != end; ++place)
    waiting.push_back(place->second);
  std::ranges::sort(waiting, {}, &Range::begin);
  std::vector<Range> ranges;
  const std::uint64_t most = within.end;
  std::uint64_t reached = within.begin;
  for (const Range& range : waiting) {
    if (most != 0 && range.begin >= most) break;
    if (range.begin > reached) ranges.push_back({reached, range.begin});
    reached = std::max(reached, range.end);
  }
  if (most == 0 || reached < most) ranges.push_back({reached, std::max(reached, most)});
  return ranges;
}

Task<void> KernelPages::forget_data(InodeRef inode, std::uint64_t end) {
  inode->told.data = false;
  co_await drop_pages(end == 0 ? threads_ : writers_threads_, inode->address(), end);
}

Task<void> KernelPages::forget_data_or_leave_it(InodeRef inode) {
  inode->told.data = false;
  auto dropped = std::make_shared<Event>(side_.loop.executor());
  side_.work.spawn(drop_pages_and_tell(inode->address(), dropped));
  while (!co_await dropped->wait_until(side_.loop.executor().now() + kHeldUpPatience)) {
    const bool held_up = !side_.filesystem->volume().try_change().has_value();
    if (held_up && writes_.any_with_locked_page(inode->address())) co_return;
  }
}

/// Before Linux 6.16 the kernel writes copies of pages, and lets a page be dropped while its copy is on its way
/// (fuse_writepage_locked(), fuse_launder_folio()). Carried out after other nodes have had the file, it would undo what
/// they have written.
Task<void> KernelPages::let_copies_arrive(Glock& glock, BlockNo inode) {
  receive_requests();
  while (writes_.any_from_pages(inode)) {
    glock.serve_while_invalidating();
    const bool any_done = co_await writes_.changed().wait_until(side_.loop.executor().now() + kHeldUpPatience);
    if (!any_done && !side_.filesystem->volume().try_change().has_value()) break;
  }
  glock.serve_while_invalidating(false);
}

Task<void> KernelPages::drop_pages_and_tell(BlockNo inode, std::shared_ptr<Event> dropped) {
  co_await drop_pages(threads_, inode);
  dropped->set();
}

Task<void> KernelPages::drop_pages(HelperThreads& threads, BlockNo inode, std::uint64_t end) {
  const Time begun = side_.loop.executor().now();
  if (may_have_changed_data(inode)) refilled_.note_drop(inode, begun);
  co_await drop_range(threads, inode, {0, end}, std::make_shared<Drop>());
  if (writes_.any_with_suspects(inode)) receive_requests();
  writes_.note_gone(inode, begun);
  refilled_.note_gone(inode, begun);
}

Task<void> KernelPages::drop_range(HelperThreads& threads, BlockNo inode, Range range, std::shared_ptr<Drop> drop) {
  auto tell = [notifier = side_.channel.notifier(), node = side_.node_of(inode),
               ranges = ranges_to_forget(inode, range), drop] {
    drop->thread = gettid();
    for (const Range& part : ranges)
      notifier.invalidate_data(node, part.begin, part.end - part.begin);
  };
  const auto place = dropping_.insert(inode);
  co_await threads.run(std::move(tell));
  dropping_.erase(place);
  drop->ended = true;
  data_dropped_.notify_all();
}

/// The page that was filled may be gone again, and the WRITE may keep a new one locked in its place. That is its last
/// page, and has its bytes. A drop that waits for a page while the kernel waits for no other answer has come so far.
Task<void> KernelPages::drop_suspects(const WritesUnderWay::Write& write, const KernelView* view) {
  if (!write.suspects() || side_.channel.closed()) co_return;
  Executor& executor = side_.loop.executor();
  const BlockNo inode = write.inode();
  const auto drop = std::make_shared<Drop>();
  side_.work.spawn(drop_range(writers_threads_, inode, write.suspects()->pages, drop));
  const Time latest = executor.now() + KernelSide::kLongestTakingIn;
  int held_up = 0;  // as often as it was looked at, one time after the other
  while (write.suspects() && !drop->ended && held_up < 2 && executor.now() < latest) {
    static_cast<void>(co_await data_dropped_.wait_until(executor.now() + kBetweenLooks));
    // Copies of pages may be on their way, also when the drop has ended: see let_copies_arrive().
    receive_requests();
    const auto thread = static_cast<std::uint32_t>(drop->thread);
    const bool may_wait_for_write = !drop->ended && thread != 0 && !writes_.any_from_pages(inode);
    held_up = may_wait_for_write && (view == nullptr || view->waits_for_page(thread)) ? held_up + 1 : 0;
  }
}

void KernelPages::note_drop_at_open(BlockNo inode, bool others_write) {
  refilled_.forget(inode);
  if (others_write) refilled_.note_drop(inode, side_.loop.executor().recent());
}

void KernelPages::note_writer_answered(BlockNo inode) {
  refilled_.forget(inode);
  if (is_dropping(inode) && may_have_changed_data(inode)) refilled_.note_drop(inode, side_.loop.executor().recent());
}

Task<void> KernelPages::drop_data(BlockNo inode, std::uint64_t end) {
  InodeRef known = side_.find(inode);
  if (known != nullptr && !side_.channel.closed()) co_await forget_data(std::move(known), end);
}

/// A READ that was being answered meanwhile has filled its pages with what was there before.
Task<void> KernelPages::drop_data_for_good(BlockNo inode) {
  for (bool read_meanwhile = true; read_meanwhile;) {
    read_meanwhile = readings_.contains(inode);
    co_await drop_data(inode);
    if (read_meanwhile && readings_.contains(inode)) co_await reading_ended_.wait();
  }
}

Task<void> KernelPages::data_dropped(BlockNo inode) {
  while (is_dropping(inode))
    co_await data_dropped_.wait();
}

void KernelPages::told_data(BlockNo inode) {
  ++fillings_;
  if (InodeRef known = side_.find(inode)) known->told.data = true;
}

bool KernelPages::may_know_data(BlockNo inode) const {
  InodeRef known = side_.find(inode);
  return known != nullptr && (known->told.data || is_dropping(inode));
}

bool KernelPages::may_have_changed_data(BlockNo inode) const {
  InodeRef known = side_.find(inode);
  return known != nullptr && known->writers != 0;
}

void KernelPages::prune(BlockNo inode) {
  InodeRef known = side_.find(inode);
  if (known == nullptr || known->opens != 0 || known->lookups == 0 || side_.channel.closed()) return;
  side_.work.spawn(prune_later(side_.node_of(inode)));
}

/// On a thread, for the kernel writes the node's dirty pages before it lets go.
Task<void> KernelPages::prune_later(std::uint64_t node) {
  co_await threads_.run([notifier = side_.channel.notifier(), node] { notifier.prune(node); });
}

}  // namespace corral
