#include "fuse/kernel_caches.h"

#include <algorithm>
#include <cstdlib>

#include <sys/stat.h>

namespace corral {

namespace {
/// "For good", without coming near the kernel's limits.
constexpr std::uint64_t kForeverSeconds = 10ull * 365 * 24 * 3600;
/// Of names that can change on other nodes.
constexpr std::uint64_t kNamesSeconds = 5;
/// A notification that takes longer is taken to wait for an answer. Only speed depends on it.
constexpr Duration kPatience = std::chrono::milliseconds(1);
}  // namespace

KernelCaches::KernelCaches(EventLoop& loop, Channel& channel, Filesystem& filesystem)
    : side_{.loop = loop,
            .channel = channel,
            .filesystem = &filesystem,
            .numbers = NodeNumbers(filesystem.root()),
            .shared = filesystem.glocks().clustered(),
            .work = work_},
      ends_(side_),
      pages_(side_),
      promises_(side_),
      work_(loop.executor()) {
  if (side_.shared) watch_glocks();
}

KernelCaches::~KernelCaches() {
  // A helper thread may wait for an answer of this mount. As none comes any more, closing gives it an error.
  side_.channel.close();
}

void KernelCaches::watch_glocks() {
  side_.filesystem->glocks().on_invalidate = [this](Glock& glock, GlockMode to) { return forget(glock, to); };
  side_.filesystem->glocks().on_free_wanted = [this](BlockNo inode) { pages_.prune(inode); };
}

void KernelCaches::agree(std::uint32_t minor) {
  // For tests and measurements, on a newer kernel, of what older ones get.
  const bool as_if_old = std::getenv("CORRAL_WITHOUT_NAME_EPOCH") != nullptr;
  if (side_.shared && (minor < protocol::kMinorOfPrune || as_if_old)) names_may_stay_ = false;
}

void KernelCaches::stop() {
  if (side_.stopped || !side_.shared) return;
  side_.stopped = true;
  if (side_.filesystem == nullptr) return;
  side_.filesystem->glocks().on_invalidate = nullptr;
  side_.filesystem->glocks().on_free_wanted = nullptr;
}

Task<void> KernelCaches::detach() {
  side_.filesystem->glocks().on_invalidate = nullptr;
  side_.filesystem->glocks().on_free_wanted = nullptr;
  co_await work_.join();
  side_.filesystem = nullptr;
}

void KernelCaches::attach(Filesystem& filesystem) {
  CHECK_INVARIANT(side_.filesystem == nullptr && filesystem.glocks().clustered() == side_.shared);
  side_.filesystem = &filesystem;
  if (side_.shared && !side_.stopped) watch_glocks();
}

Task<void> KernelCaches::drop_all() {
  if (!side_.shared || side_.stopped || side_.channel.closed()) co_return;
  // Names that a submount or an overlayfs holds on to are left to expire by themselves, within seconds.
  if (side_.loop.executor().now() < names_expire_ && !submounts_.any()) side_.channel.invalidate_names();
  promises_.doubt_all();
  const std::vector<InodeRef> told = side_.filesystem->inodes().told_inodes();
  Scope drops(side_.loop.executor());
  for (const InodeRef& inode : told)
    if (inode->told.attributes) drops.spawn(side_.drop_attributes(inode));
  for (const InodeRef& inode : told)
    if (inode->told.data || inode->told.size) drops.spawn(drop_pages_and_size(inode));
  co_await drops.join();
}

/// Both may wait for READs, and those for the lease. When that is back READs fill pages again, and a file that is taken
/// for endless would show the zeros behind the end in its last one. But then no lock was lost, and the size is still
/// true.
Task<void> KernelCaches::drop_pages_and_size(InodeRef inode) {
  const auto is_certain = [&glocks = side_.filesystem->glocks()] {
    return !glocks.refusing() && glocks.lock_space().certain();
  };
  std::uint64_t fillings = 0;
  do {
    fillings = pages_.fillings();
    if (inode->told.data) co_await pages_.drop_data_at_once(inode->address());
    while (ends_.is_taking_in(inode->address()) && !is_certain())
      co_await side_.loop.executor().sleep_for(KernelSide::kRepeatAfter);
    co_await ends_.let_readers_run(inode);
    if (is_certain() || side_.channel.closed()) co_return;
  } while (fillings != pages_.fillings());
  if (inode->told.size) co_await ends_.forget_size(inode);
}

KernelCaches::Stamp KernelCaches::now() const {
  return Stamp(side_.filesystem->glocks().invalidations());
}

bool KernelCaches::fresh(Stamp stamp) const {
  return stamp.invalidations_ == side_.filesystem->glocks().invalidations();
}

std::uint64_t KernelCaches::size_to_tell(BlockNo inode, std::uint64_t size, Stamp read_at) {
  return side_.shared ? ends_.size_to_tell(inode, size, fresh(read_at) && !contended(inode)) : size;
}

bool KernelCaches::contended(BlockNo inode) const {
  return wanted_.is_contended(inode, side_.loop.executor().recent());
}

std::uint64_t KernelCaches::attributes_seconds(BlockNo inode, Time asked_at) {
  if (!side_.shared) return kForeverSeconds;
  InodeRef known = side_.find(inode);
  if (known == nullptr || promises_.in_doubt(inode)) return 0;
  // The kernel ignores what it is told of an inode that was invalidated after it had asked (fuse_change_attributes()).
  const Time asked_before = asked_at - KernelSide::kRepeatAfter;
  if (!wanted_.may_be_wanted_since(inode, asked_before, side_.loop.executor().now())) {
    known->told.size = true;
    // The kernel takes the size in as long as no process here writes to the file.
    if (known->opens == 0) known->told.settled = known->told.endless;
  }
  if (known->opens != 0 && contended(inode)) return 0;
  known->told.attributes = true;
  return kForeverSeconds;
}

std::uint64_t KernelCaches::names_seconds(BlockNo directory) {
  if (!side_.shared) return kForeverSeconds;
  InodeRef known = names_may_stay_ ? side_.find(directory) : nullptr;
  const Time now = side_.loop.executor().recent();
  if (known == nullptr || submounts_.lately_any(now)) return 0;
  known->told.names = true;
  names_expire_ = now + std::chrono::seconds(kNamesSeconds) + KernelSide::kLongestTakingIn;
  return kNamesSeconds;
}

std::uint64_t KernelCaches::lookup_seconds(BlockNo directory, const std::string& name, BlockNo inode) {
  if (names_may_stay_) return names_seconds(directory);
  // overlayfs uses names of its layers without a look at their directories.
  if (contended(directory) || submounts_.lately_any(side_.loop.executor().recent())) return 0;
  return name == "." || name == ".." ? 0 : promises_.promise(directory, name, inode);
}

bool KernelCaches::must_ask_again(const Attributes& attributes) const {
  return !names_may_stay_ && S_ISDIR(attributes.mode);
}

void KernelCaches::told_reader(BlockNo inode) {
  if (!side_.shared) return;
  if (InodeRef known = side_.find(inode)) known->told.to_reader = side_.loop.executor().recent();
}

Task<void> KernelCaches::forget_names() {
  if (side_.loop.executor().now() >= names_expire_) co_return;
  if (submounts_.any()) co_return co_await side_.loop.executor().sleep_until(names_expire_);
  side_.channel.invalidate_names();
}

Task<void> KernelCaches::serve_if_stuck(Glock& glock, Event& done) {
  if (!co_await done.wait_until(side_.loop.executor().now() + kPatience)) glock.serve_while_invalidating();
}

/// The kernel takes the size first and the pages later, and takes pages again that are dropped before it has copied
/// them.
Task<void> KernelCaches::let_readers_finish(Glock& glock, InodeRef inode) {
  const Time latest = wanted_.first(inode->address()) + KernelSide::kLongestFinish;
  for (;;) {
    const Time finished = std::min(inode->told.to_reader + KernelSide::kBetweenAnswers, latest);
    if (side_.loop.executor().now() >= finished) break;
    glock.serve_while_invalidating();
    co_await side_.loop.executor().sleep_until(finished);
  }
  glock.serve_while_invalidating(false);
}

Task<void> KernelCaches::forget(Glock& glock, GlockMode to) {
  wanted_.note(BlockNo(glock.name().number), side_.loop.executor().now());
  InodeRef inode = side_.find(BlockNo(glock.name().number));
  if (inode == nullptr || side_.stopped) co_return;
  co_await let_readers_finish(glock, inode);
  // No other node writes under a shared glock, and no process here does: all that the kernel knows stays true.
  if (to == GlockMode::shared && inode->writers == 0) co_return;
  if (to != GlockMode::shared && inode->opens != 0) co_await ends_.let_size_be_taken_in(inode->address());
  if (inode->opens != 0) co_await ends_.let_size_be_cleared(glock, inode->address(), pages_);
  Event done(side_.loop.executor());
  Scope watch(side_.loop.executor());
  watch.spawn(serve_if_stuck(glock, done));
  const bool may_still_read = to == GlockMode::shared;
  if (!may_still_read) {
    promises_.doubt(inode->address());
    if (std::exchange(inode->told.names, false)) co_await forget_names();
    if (inode->told.attributes) co_await side_.forget_attributes(inode);
  }
  // A file with writers has valid pages only under an exclusive glock.
  const bool exclusive = glock.node_mode() == GlockMode::exclusive;
  const bool none_valid = !exclusive && inode->writers != 0;
  // A dropping that is under way may wait for a WRITE, which can be carried out under the exclusive glock only.
  const bool may_be_valid = inode->told.data || (exclusive && pages_.is_dropping(inode->address()));
  if (may_be_valid && !none_valid && !side_.channel.closed()) co_await pages_.forget_data_or_leave_it(inode);
  if (exclusive && inode->writers != 0) co_await pages_.let_copies_arrive(glock, inode->address());
  done.set();
  co_await watch.join();
  glock.serve_while_invalidating(false);
  if (!may_still_read) co_await ends_.let_readers_run(inode);
  // Behind the end a valid page would show zeros. If one has come meanwhile, this is called again.
  const bool any_valid = inode->told.data && !none_valid;
  if (!may_still_read && !any_valid && inode->told.size) co_await ends_.forget_size(inode);
  // What the kernel has asked for until now it may ignore.
  wanted_.note(inode->address(), side_.loop.executor().now());
}

}  // namespace corral
