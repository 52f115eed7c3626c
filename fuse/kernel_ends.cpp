#include "fuse/kernel_ends.h"

#include <algorithm>
#include <atomic>

#include <poll.h>
#include <unistd.h>

#include "base/process_state.h"
#include "fuse/kernel_pages.h"

namespace corral {

namespace {
constexpr std::size_t kMostThreads = 8;
/// A process waits no longer for the kernel to learn where a file ends.
constexpr Duration kLongestSettling = std::chrono::milliseconds(50);
/// A process that writes may have the file's lock and wait for the very page that a READ is to fill. Then the kernel
/// cannot ask before that is answered.
constexpr Duration kLongestForLock = std::chrono::milliseconds(5);
/// Where no process here writes to the file, hardly anything keeps the kernel from asking but a host that is short of
/// processor time. A reader that waited no longer would copy zeros from behind the end. So only after this time the
/// thread that asks is looked at: truncate(2) may have the file's lock, and wait for the page.
constexpr Duration kLongestForReader = std::chrono::seconds(1);
/// From one look at the thread that asks to the next.
constexpr Duration kBetweenThreadLooks = std::chrono::milliseconds(1);
/// A READ ends when the disk answers, or when the node loses its life because the disk does not.
constexpr Duration kLongestReading = std::chrono::minutes(10);
/// The kernel takes a size in as soon as the thread that asked for it runs, and says so much later.
constexpr Duration kBetweenLooks = std::chrono::microseconds(50);
/// Of a reader's processor time, from having its pages to having looked at the size.
constexpr Duration kLongestLookAtSize = std::chrono::microseconds(500);

/// Of a thread that sleeps in the kernel: its request may not have been read yet, or its answer waits for the lease.
bool may_wait_for_this_process(const Channel& channel) {
  if (channel.closed()) return false;
  pollfd requests{.fd = channel.descriptor(), .events = POLLIN, .revents = 0};
  return channel.holds_any() || (poll(&requests, 1, 0) > 0 && requests.revents == POLLIN);
}

/// A log: see the header.
bool is_only_appended_to(const Inode& inode) {
  return inode.told.appenders != 0 && inode.told.appenders == inode.writers;
}
}  // namespace

KernelEnds::KernelEnds(KernelSide& side) : side_(side), threads_(side.loop, kMostThreads) {}

std::uint64_t KernelEnds::size_to_tell(BlockNo inode, std::uint64_t size, bool stays_true) {
  InodeRef known = side_.find(inode);
  if (known == nullptr) return size;
  if (stays_true) {
    note_told_size(inode, true);
    return size;
  }
  // Other nodes may change it before the kernel takes the answer in. Of a file that is not open it needs no size.
  known->told.size = known->opens != 0 && !is_only_appended_to(*known);
  if (!known->told.size) return size;
  ++known->told.endless;
  return Channel::kEndless;
}

std::uint64_t KernelEnds::unknown_size(BlockNo inode) {
  ++side_.find(inode)->told.endless;
  return Channel::kEndless;
}

void KernelEnds::note_told_size(BlockNo inode, bool in_any_case) {
  if (!side_.shared) return;
  const Time now = side_.loop.executor().now();
  while (!told_sizes_.empty() && now - told_sizes_.front().at >= KernelSide::kRepeatAfter)
    told_sizes_.pop_front();
  told_sizes_.push_back({now, inode, in_any_case});
}

/// Before the kernel is made to take the file for endless.
Task<void> KernelEnds::let_size_be_taken_in(BlockNo inode) {
  Time latest{};
  bool in_any_case = false;
  for (const ToldSize& told : told_sizes_) {
    if (told.inode != inode) continue;
    latest = told.at + KernelSide::kRepeatAfter;
    in_any_case |= told.in_any_case;
  }
  if (latest <= side_.loop.executor().now()) co_return;
  co_await side_.loop.executor().sleep_until(latest);
  if (in_any_case) side_.work.spawn(make_endless_again(inode));
}

void KernelEnds::add_appender(BlockNo inode) {
  if (InodeRef known = side_.find(inode)) ++known->told.appenders;
}

void KernelEnds::remove_appender(BlockNo inode) {
  InodeRef known = side_.find(inode);
  if (known != nullptr && known->told.appenders != 0) --known->told.appenders;
}

InodeRef KernelEnds::find_open(BlockNo inode) const {
  if (side_.stopped || side_.filesystem == nullptr) return nullptr;
  InodeRef known = side_.find(inode);
  return known != nullptr && known->opens != 0 && !is_only_appended_to(*known) ? known : nullptr;
}

/// On a busy host a thread may run much later. Not while a reader has pages and looks for the end, nor while the kernel
/// takes the end in: it may wait for the page of a READ, which would then be told none.
Task<void> KernelEnds::make_endless_again(BlockNo inode) {
  for (const Duration later : {std::chrono::milliseconds(10), std::chrono::milliseconds(100)}) {
    co_await side_.loop.executor().sleep_for(later);
    while (InodeRef known = find_open(inode)) {
      const Time now = side_.loop.executor().now();
      const bool has_looked = now >= known->told.to_reader + KernelSide::kRepeatAfter;
      if (has_looked && !is_taking_in(inode)) {
        ++known->told.endless;
        side_.channel.make_endless(side_.node_of(inode));
        break;
      }
      known.reset();
      co_await side_.loop.executor().sleep_until(now + KernelSide::kRepeatAfter);
    }
  }
}

/// Drops the attributes first, so that the kernel ignores what earlier answers say of the size. Of a file that is not
/// open the kernel is told nothing: it asks for the size when a process opens the file, at the latest.
Task<void> KernelEnds::forget_size(InodeRef inode) {
  ++inode->told.sizes_lost;
  inode->told.size = inode->opens != 0 && !is_only_appended_to(*inode);
  if (!inode->told.size) co_return;
  ++inode->told.endless;
  co_await side_.drop_attributes(inode);
  co_await side_.tell_when_known(std::move(inode), &Channel::make_endless);
}

void KernelEnds::told_end(BlockNo inode, std::uint32_t thread) {
  note_told_size(inode, false);
  if (side_.shared && thread != 0) last_readers_[inode] = thread;
}

/// read(2) takes its pages first and the size afterwards (filemap_read()), and keeps a page that is dropped in between.
/// On a busy host it may stand there for long, ready to run. It would then copy the zeros behind the old end.
Task<void> KernelEnds::let_readers_run(InodeRef inode) {
  const auto reader = last_readers_.extract(inode->address());
  if (!reader || view_ == nullptr) co_return;
  const Time latest = side_.loop.executor().now() + kLongestForReader;
  const std::optional<Duration> before = view_->run_time_if_ready(reader.mapped());
  for (std::optional<Duration> run = before;
       run && *run - *before < kLongestLookAtSize && side_.loop.executor().now() < latest;
       run = view_->run_time_if_ready(reader.mapped()))
    co_await side_.loop.executor().sleep_for(kBetweenThreadLooks);
}

void KernelEnds::open_size(BlockNo inode, bool is_new) {
  InodeRef known = side_.shared ? side_.find(inode) : nullptr;
  if (known == nullptr || is_only_appended_to(*known) || std::exchange(known->told.size, true) || is_new) return;
  ++known->told.endless;
  // One that the kernel does not know comes with its size.
  side_.channel.make_endless(side_.node_of(inode));
}

bool KernelEnds::may_be_endless(BlockNo inode) const {
  InodeRef known = side_.shared && view_ != nullptr ? side_.find(inode) : nullptr;
  return known != nullptr && known->told.endless != known->told.settled;
}

bool KernelEnds::may_mistake_end(BlockNo inode) const {
  return may_be_endless(inode) && side_.find(inode)->writers != 0;
}

/// What is under way for one file.
struct KernelEnds::Settling {
  explicit Settling(Executor& executor) : changed(executor) {}
  std::unique_ptr<KernelView::File> found;  ///< of the helper threads
  const KernelView::File* file = nullptr;   ///< the same, for the loop's thread
  std::optional<std::uint32_t> told;        ///< Told::endless when the kernel was told the size
  std::uint32_t sizes_lost = 0;             ///< Told::sizes_lost then
  bool asked = false;                       ///< the kernel has the file's lock, and waits for the answer
  bool taking_in = false;                   ///< it has been told, and keeps the lock still
  int in_vain = 0;                          ///< questions that were called off, as they waited for another node
  int readers = 0;                          ///< READs that wait until the kernel knows the end
  Time wanted_until{};
  bool reached = false;  ///< there is a way to the kernel's file
  bool ended = false;
  Signal changed;
  std::atomic<int> thread = 0;  ///< that has the kernel ask, while it does

  void ask() {
    thread = gettid();
    found->refresh();
    thread = 0;
  }
  /// The kernel waits for a process that has the file's lock, or for a page. Else the thread that asks is ready to run,
  /// and is only not given the processor; or its question waits here for another node.
  bool is_held_up(const Channel& channel) const {
    if (asked && !taking_in) return false;
    const int asking = thread;
    const std::vector<std::string> stat =
        asking != 0 ? process_stat(std::to_string(asking)) : std::vector<std::string>();
    if (stat.empty() || stat[process_field::kState] == "R") return false;
    return stat[process_field::kState] == "D" || !may_wait_for_this_process(channel);
  }
};

bool KernelEnds::is_taking_in(BlockNo inode) const {
  const auto found = settling_.find(inode);
  return found != settling_.end() && found->second->taking_in;
}

void KernelEnds::note_append(BlockNo inode) {
  if (InodeRef known = side_.find(inode)) ++known->told.endless;
}

void KernelEnds::asked_for_size(BlockNo inode) {
  const auto found = settling_.find(inode);
  if (found != settling_.end()) found->second->asked = true;
}

void KernelEnds::tell_size(BlockNo inode) {
  const auto found = settling_.find(inode);
  InodeRef known = side_.find(inode);
  if (found == settling_.end() || known == nullptr) return;
  Settling& settling = *found->second;
  known->told.size = true;
  settling.told = known->told.endless;
  settling.sizes_lost = known->told.sizes_lost;
  settling.taking_in = true;
  settling.changed.notify_all();
}

/// Whether the kernel knows the end, as far as is known here.
bool KernelEnds::note_if_settled(Inode& inode, const Settling& settling) {
  const bool settled =
      settling.told == inode.told.endless && settling.file != nullptr && settling.file->size() < Channel::kEndless;
  if (settled) inode.told.settled = inode.told.endless;
  return settled;
}

Duration KernelEnds::longest_wait(Waiting waiting, const Inode& inode, const Settling& settling) {
  switch (waiting) {
    case Waiting::attributes:
      return kLongestSettling;
    case Waiting::lock:
      // Nothing waits for this but the process, which is to read what others have written under the lock.
      return KernelSide::kLongestTakingIn;
    case Waiting::page:
      break;
  }
  if (inode.writers == 0) return kLongestForReader;
  // What the kernel was told before others had the file it may be taking in still, and may wait for this page.
  const bool is_asking = settling.asked && (!settling.taking_in || settling.told == inode.told.endless);
  return is_asking ? kLongestSettling : kLongestForLock;
}

Task<bool> KernelEnds::settle_size(BlockNo inode, std::uint32_t generation, Waiting waiting) {
  const Time begun = side_.loop.executor().now();
  int held_up = 0;  // as often as it was looked at, one time after the other
  std::optional<int> in_vain;
  while (may_be_endless(inode)) {
    std::shared_ptr<Settling>& place = settling_[inode];
    if (place == nullptr) {
      place = std::make_shared<Settling>(side_.loop.executor());
      side_.work.spawn(refresh_size(side_.find(inode), generation, place));
    }
    const std::shared_ptr<Settling> settling = place;
    InodeRef known = side_.find(inode);
    if (note_if_settled(*known, *settling)) break;
    // For the caller to come back with the glock, which this node then keeps for a moment.
    if (waiting != Waiting::attributes && in_vain.value_or(settling->in_vain) != settling->in_vain) break;
    in_vain = settling->in_vain;
    const Time now = side_.loop.executor().now();
    Time latest = begun + longest_wait(waiting, *known, *settling);
    if (now >= latest) {
      held_up = settling->is_held_up(side_.channel) ? held_up + 1 : 0;
      const bool others_may_wait = waiting == Waiting::attributes || known->writers != 0;
      const Duration patience = waiting == Waiting::page ? KernelSide::kLongestTakingIn : kLongestForReader;
      if (held_up == 2 || (others_may_wait && now >= begun + patience)) co_return false;
      if (side_.filesystem->glocks().refusing()) co_return false;
      latest = now + kBetweenThreadLooks;
    }
    settling->wanted_until = now + kLongestForReader;
    known.reset();
    if (waiting == Waiting::page) ++settling->readers;
    static_cast<void>(co_await settling->changed.wait_until(settling->taking_in ? now + kBetweenLooks : latest));
    if (waiting == Waiting::page) --settling->readers;
    if (settling->ended && !settling->reached) co_return false;
  }
  co_return true;
}

Task<void> KernelEnds::refresh_size(InodeRef inode, std::uint32_t generation, std::shared_ptr<Settling> settling) {
  const BlockNo address = inode->address();
  co_await threads_.run([view = view_, node = side_.node_of(address), generation, settling] {
    settling->found = view->find(node, generation);
  });
  settling->file = settling->found.get();
  settling->reached = settling->file != nullptr;
  while (settling->file != nullptr && !note_if_settled(*inode, *settling) &&
         side_.loop.executor().now() < settling->wanted_until) {
    co_await threads_.run([settling] { settling->ask(); });
    settling->asked = false;
    const bool was_told = std::exchange(settling->taking_in, false);
    if (!was_told) ++settling->in_vain;
    if (was_told && settling->sizes_lost != inode->told.sizes_lost) co_await forget_size(inode);
    settling->changed.notify_all();
    if (!was_told) co_await side_.loop.executor().sleep_for(KernelSide::kBetweenAnswers);
  }
  settling->file = nullptr;
  // Closed last, the file ends the mount, and with it the filesystem, before this returns.
  inode.reset();
  co_await threads_.run([settling] { settling->found.reset(); });
  settling->ended = true;
  settling_.erase(address);
  settling->changed.notify_all();
}

/// Before other nodes may write behind the end: the kernel learns it for a READ that is under way, and clears what its
/// pages show there.
Task<void> KernelEnds::let_size_be_cleared(Glock& glock, BlockNo inode, const KernelPages& pages) {
  const auto found = settling_.find(inode);
  if (found == settling_.end()) co_return;
  const std::shared_ptr<Settling> settling = found->second;
  const Time begun = side_.loop.executor().now();
  // What the kernel takes in late would clear what others write there. Under a lesser mode than exclusive it may wait
  // for a page that is filled only after the glock has come down.
  const bool serves_all = glock.node_mode() == GlockMode::exclusive;
  // But where no process here writes, every READ is answered under the lesser mode. The kernel waits for their pages,
  // and could not be asked again before they are filled, with zeros behind an end that it does not know.
  const InodeRef known = side_.find(inode);
  const bool serves_readers = serves_all || (known != nullptr && known->writers == 0);
  auto longest = [&] {
    if (!settling->taking_in || !serves_readers) return KernelSide::kLongestFinish;
    // A READ may have yet to come: the kernel sends some at a time only (max_background).
    return pages.is_being_read(inode) ? kLongestReading : KernelSide::kLongestTakingIn;
  };
  const GlockTable& glocks = side_.filesystem->glocks();
  while ((settling->taking_in || settling->readers != 0) && !glocks.refusing() &&
         side_.loop.executor().now() < begun + longest()) {
    glock.serve_while_invalidating();
    static_cast<void>(co_await settling->changed.wait_until(side_.loop.executor().now() + kBetweenLooks));
  }
  glock.serve_while_invalidating(false);
}

Task<void> KernelEnds::let_go(BlockNo inode) {
  if (InodeRef known = side_.find(inode); known != nullptr && known->opens != 0) co_return;
  last_readers_.erase(inode);
  const auto found = settling_.find(inode);
  if (found == settling_.end()) co_return;
  const std::shared_ptr<Settling> settling = found->second;
  settling->wanted_until = side_.loop.executor().now();
  const Time latest = settling->wanted_until + kLongestForReader;
  while (!settling->ended && side_.loop.executor().now() < latest)
    static_cast<void>(co_await settling->changed.wait_until(latest));
}

void KernelEnds::correct_size(BlockNo inode) {
  InodeRef known = side_.find(inode);
  if (known != nullptr && known->lookups != 0 && !side_.channel.closed())
    side_.work.spawn(side_.forget_attributes(std::move(known)));
}

}  // namespace corral
