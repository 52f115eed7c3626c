#include "fs/fuse/cache/kernel_caches.h"

#include <algorithm>

#include <sys/stat.h>

namespace corral {

namespace {
constexpr Duration kFirstPrunePause = std::chrono::seconds(1);
constexpr Duration kLongestPrunePause = std::chrono::seconds(30);

/// "For good", without coming near the kernel's limits.
constexpr std::uint64_t kForeverSeconds = 10ull * 365 * 24 * 3600;
/// For speed only: after this time a GETATTR is replied to without i_size being settled, and is not cached.
constexpr Duration kLongestPreparation = std::chrono::milliseconds(50);
constexpr Duration kDirectoryContention = std::chrono::seconds(1);
/// Bounds the helper threads of drop_all().
constexpr std::uint64_t kMostFilesDropping = 256;

Task<void> drop_pages_in_turn(std::shared_ptr<CachedFile> file, Semaphore& turns) {
  co_await turns.acquire();
  co_await file->drop_pages();
  turns.release();
}
}  // namespace

KernelCaches::KernelCaches(Executor& executor, Channel& channel, KernelControl& control, KernelReferences& references,
                           Ledger& ledger, Filesystem* filesystem, const VolumeFacts& volume)
    : context_(executor, channel, control, references, ledger, filesystem, volume),
      leases_(*this, context_),
      links_(context_),
      listings_(context_),
      shrinks_(context_) {
  listen(true);
}

KernelCaches::~KernelCaches() {
  context_.cut_off = true;
  // A helper thread may wait for a reply that will not come. Closing the channel gives it an error.
  context_.channel.close();
}

void KernelCaches::listen(bool listening) {
  if (!context_.shared || context_.filesystem == nullptr) return;
  GlockTable& glocks = context_.filesystem->glocks();
  if (Peers* peers = context_.peers()) peers->set_listener(listening ? this : nullptr);
  glocks.on_invalidate = nullptr;
  glocks.on_free_wanted = nullptr;
  glocks.on_idle = nullptr;
  glocks.has_dirtiable_pages = nullptr;
  if (!listening) return pruned_.clear();
  glocks.on_invalidate = [this](Glock& glock, GlockMode to) { return count_demotion(glock, to); };
  glocks.on_free_wanted = [this](BlockNo inode) { prune(inode); };
  glocks.on_idle = [this](BlockNo inode) { return evict_idle(inode); };
  glocks.has_dirtiable_pages = [this](BlockNo inode) {
    const auto open = open_.find(inode);
    return open != open_.end() && open->second->handles().dirtying != 0;
  };
}

void KernelCaches::cut_off() {
  context_.cut_off = true;
  context_.control.abandon_system_calls();
  context_.cancel_work();
  shrinks_.abandon();
  for (const auto& [inode, file] : open_)
    file->lock().wake();
}

Task<void> KernelCaches::stop() {
  listen(false);
  co_await context_.join_work();
}

Task<void> KernelCaches::close_descriptors() {
  for (const auto& [inode, file] : open_)
    file->descriptors().close();
  co_await context_.control.await_closes();
}

Task<void> KernelCaches::detach() {
  co_await stop();
  // No close(2) will do that for the files of this incarnation.
  co_await close_descriptors();
  for (const auto& [inode, file] : std::exchange(open_, {})) {
    file->set_handles({}, false);
    file->note_inode_glock_demoted();
    file->size().distrust_notices();
    file->known().size.lose_track(file->known().size.expected());
  }
  context_.filesystem = nullptr;
}

void KernelCaches::attach(Filesystem& filesystem) {
  CHECK_INVARIANT(context_.filesystem == nullptr && filesystem.glocks().clustered() == context_.shared);
  context_.filesystem = &filesystem;
  context_.cut_off = false;
  demotions_ = 0;  // those of a lost incarnation were destroyed with it
  listen(true);
}

Task<void> KernelCaches::drop_all() {
  if (!context_.shared || context_.channel.closed()) co_return;
  ++dropping_all_;
  leases_.revoke_all();
  std::vector<BlockNo> inodes;
  for (const auto& [inode, known] : known_)
    if (known->attributes || known->cached_end != 0) inodes.push_back(inode);
  std::ranges::sort(inodes);
  Semaphore turns(context_.executor, kMostFilesDropping);
  Scope drops(context_.executor);
  for (const BlockNo inode : inodes)
    if (find(inode)->attributes) drops.spawn(invalidate_attributes(inode));
  for (const BlockNo directory : listings_.directories())
    drops.spawn(listings_.invalidate(directory));
  for (const BlockNo inode : inodes)
    if (const KnownToKernel* known = find(inode); known != nullptr && known->cached_end != 0)
      drops.spawn(drop_pages_in_turn(file(inode), turns));
  co_await drops.join();
  --dropping_all_;
}

std::vector<BlockNo> KernelCaches::open_files() const {
  std::vector<BlockNo> inodes;
  inodes.reserve(open_.size());
  for (const auto& [inode, file] : open_)
    inodes.push_back(inode);
  return inodes;
}

KnownToKernel* KernelCaches::find(BlockNo inode) const {
  const auto found = known_.find(inode);
  return found != known_.end() ? found->second.get() : nullptr;
}

bool KernelCaches::is_directory(BlockNo inode) const {
  const KnownToKernel* known = find(inode);
  return known != nullptr && S_ISDIR(known->permissions.mode);
}

bool KernelCaches::is_contended(BlockNo directory) const {
  const KnownToKernel* known = find(directory);
  return known != nullptr && context_.executor.recent() < known->contended_until;
}

std::shared_ptr<CachedFile> KernelCaches::active_file(BlockNo inode) const {
  const KnownToKernel* known = find(inode);
  return known != nullptr ? known->file.lock() : nullptr;
}

std::shared_ptr<CachedFile> KernelCaches::file(BlockNo inode) {
  std::shared_ptr<KnownToKernel>& known = known_[inode];
  if (!known) {
    known = std::make_shared<KnownToKernel>();
    // Such a mount keeps no record of the files that it has only told attributes of.
    known->attributes = !context_.tracks_files;
  }
  std::shared_ptr<CachedFile> file = known->file.lock();
  // Not make_shared: the weak reference would keep the file's memory.
  if (!file) known->file = file = std::shared_ptr<CachedFile>(new CachedFile(context_, inode, known));
  return file;
}

std::shared_ptr<CachedFile> KernelCaches::tracked_file(BlockNo inode) {
  const KnownToKernel* known = context_.tracks_files ? find(inode) : nullptr;
  return known != nullptr && S_ISREG(known->permissions.mode) ? file(inode) : nullptr;
}

std::shared_ptr<CachedFile> KernelCaches::add_handle(BlockNo inode) {
  std::shared_ptr<CachedFile> added = file(inode);
  added->count_open(1);
  if (added->handles().all == 1) {
    open_.emplace(inode, added);
    added->size().distrust_notices();
    if (context_.references.take_doubt(inode)) {
      lose_size_after_crash(inode);
      context_.channel.invalidate_attributes(context_.numbers.to_node(inode));
    }
  }
  added->descriptors().note_open();
  return added;
}

void KernelCaches::remove_handle(CachedFile& file) {
  file.count_open(-1);
  if (file.handles().all != 0) return;
  // A system call holds its file open, so every write has raised i_size by now.
  KernelSize& size = file.known().size;
  if (size.reply() == KernelSize::Reply::none && file.lock().holder() == nullptr) size.lock_was_taken(false);
  if (!context_.tracks_files && file.known().cached_end == 0) known_.erase(file.inode());
  open_.erase(file.inode());
}

void KernelCaches::forget(BlockNo inode) {
  leases_.forget(inode);
  links_.forget(inode);
  listings_.forget(inode);
  const auto found = known_.find(inode);
  if (found == known_.end()) return;
  if (!found->second->file.expired()) {
    // Work in flight may still reach the kernel's next object of this inode.
    found->second->size.lose_track(0);
    return;
  }
  known_.erase(found);
  if (context_.shared && context_.filesystem != nullptr)
    context_.filesystem->glocks().get(GlockType::data, inode.value)->set_unneeded();
}

Task<void> KernelCaches::name_removed(NameOperations::Survivor survivor) {
  if (context_.shared && is_known(survivor.inode)) co_await links_.removed(file(survivor.inode), survivor.nlink);
}

void KernelCaches::prune(BlockNo inode) {
  const InodeRef known = context_.filesystem->inodes().find(inode);
  if (known == nullptr || known->opens != 0 || known->lookups == 0 || context_.cut_off) return;
  context_.spawn(context_.control.prune(context_.numbers.to_node(inode)));
  if (!known->free_wanted || !context_.recent_kernel) return;
  pruned_.try_emplace(inode, Repetition{context_.executor.recent() + kFirstPrunePause, kFirstPrunePause});
  if (repeating_.running() == 0) repeating_.spawn(repeat_prunes());
}

/// The kernel skips a dentry that is in use (d_prune_aliases()), and sends nothing when that use ends. The user may be
/// an O_PATH descriptor, or even the close(2) that has sent RELEASE, because __fput() drops the dentry after that.
Task<void> KernelCaches::repeat_prunes() {
  while (!pruned_.empty()) {
    co_await context_.executor.sleep_for(kFirstPrunePause);
    const Time now = context_.executor.now();
    for (auto at = pruned_.begin(); at != pruned_.end();) {
      auto& [inode, repetition] = *at;
      const Inode* known = context_.filesystem->inodes().peek(inode);
      if (known == nullptr || !known->free_wanted || known->lookups == 0) {
        at = pruned_.erase(at);
        continue;
      }
      if (now >= repetition.due) {
        repetition.pause = std::min(2 * repetition.pause, kLongestPrunePause);
        repetition.due = now + repetition.pause;
        prune(inode);
      }
      ++at;
    }
  }
}

/// Before Linux 6.18 the kernel can only evict all unused inodes, with their pages. One such eviction serves a sweep.
bool KernelCaches::evict_idle(BlockNo inode) {
  constexpr Duration kBetweenEvictions = std::chrono::hours(1);
  constexpr Duration kSweepTakes = std::chrono::seconds(20);
  if (context_.cut_off) return false;
  const Time now = context_.executor.recent();
  const std::uint64_t node = context_.numbers.to_node(inode);
  if (context_.recent_kernel) {
    context_.spawn(context_.control.prune(node));
    return true;
  }
  if (!evicted_all_at_ || now >= *evicted_all_at_ + kBetweenEvictions) {
    evicted_all_at_ = now;
    context_.spawn(context_.control.prune_all({node}));
  }
  return now < *evicted_all_at_ + kSweepTakes;
}

bool KernelCaches::needs_preparing(const Attributes& attributes) const {
  if (links_.is_correcting(attributes.inode)) return true;
  const KnownToKernel* known = context_.tracks_files && S_ISREG(attributes.mode) ? find(attributes.inode) : nullptr;
  if (known == nullptr) return false;
  const bool may_be_discarded = links_.safe_count(attributes) != attributes.nlink;
  return !known->size.is_harmless(attributes.size_bytes) ||
         (may_be_discarded && permissions_of(attributes) != known->permissions);
}

Task<Result<Attributes>> KernelCaches::prepare(Attributes attributes, bool may_hold_inode_lock) {
  const WaitScope waiting(WaitKind::locks);
  const std::shared_ptr<CachedFile> stale = file(attributes.inode);
  if (stale->size().has_missed_notices()) {
    CO_TRY_VOID(co_await stale->descriptors().during(stale->size().catch_up()));
    CO_TRY(attributes, co_await stale->attributes());
  }
  while (links_.is_correcting(attributes.inode)) {
    co_await links_.corrected().wait();
    CO_TRY(attributes, co_await stale->attributes());
  }
  if (!needs_preparing(attributes)) co_return attributes;
  SizeSync& size = stale->size();
  // A pending request of this node brings i_size along by itself.
  const bool own_change = stale->lock().holder() != nullptr && size.is_own_size(attributes.size_bytes);
  const bool may_block = may_hold_inode_lock && size.needs_inode_lock(attributes.size_bytes);
  // Without a notice nothing else would settle it. That must not overlap the reply, which the kernel would discard.
  const bool settles = !own_change && !may_block;
  if (settles) size.settle_in_background();
  const Time give_up = context_.executor.now() + kLongestPreparation;
  while (settles && size.is_settling())
    if (!co_await size.changed().wait_until(give_up)) break;
  // The kernel discards this reply if i_size was changed since it sent the request.
  if (permissions_of(attributes) != stale->known().permissions) co_await size.refresh_attributes();
  // tell() invalidates the attributes. Steady callers would make the kernel discard every reply that lowers i_size.
  for (;;) {
    CO_TRY(attributes, co_await stale->attributes());
    if (!size.awaits_refresh()) co_return attributes;
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await size.changed().wait_interruptibly();
  }
}

std::uint64_t KernelCaches::tell(Attributes& attributes, std::optional<std::uint64_t> i_size) {
  // The kernel discards no reply that instantiates the inode.
  const bool is_first = !is_known(attributes.inode) && context_.references.is_exact(attributes.inode);
  const bool has_size = !context_.tracks_files || tell_size(attributes, i_size);
  const std::uint64_t seconds = timeout(attributes.inode);
  if (links_.may_tell(attributes, is_first)) return has_size ? seconds : 0;
  context_.channel.invalidate_attributes(context_.numbers.to_node(attributes.inode));
  return 0;
}

/// Records that the kernel is told attributes. Those that a pending write is about to change are not cached. A gate
/// opens only by a reply to GETATTR, with a timeout of its own.
std::uint64_t KernelCaches::timeout(BlockNo inode) {
  KnownToKernel* known = find(inode);
  if (known == nullptr) return context_.shared ? 0 : kForeverSeconds;
  known->attributes = true;
  const std::shared_ptr<CachedFile> file = known->file.lock();
  const bool is_gate = S_ISDIR(known->permissions.mode) && (context_.grants_leases || leases_.is_closed(inode));
  return (file && file->handles().pending_writes != 0) || is_gate ? 0 : kForeverSeconds;
}

/// Returns false if the kernel must not cache the reply. stat(2) shows the reply's size even if the kernel discards it
/// (fuse_do_getattr()), but a page fault past i_size gets SIGBUS (filemap_fault()). So a growth stays hidden until
/// i_size has it.
bool KernelCaches::tell_size(Attributes& attributes, std::optional<std::uint64_t> i_size) {
  std::shared_ptr<KnownToKernel>& known = known_[attributes.inode];
  if (!known) {
    known = std::make_shared<KnownToKernel>();
    known->size = KernelSize(attributes.size_bytes);
    known->permissions = permissions_of(attributes);
  }
  KernelSize& size = known->size;
  const bool is_harmless = !S_ISREG(attributes.mode) || size.is_harmless(attributes.size_bytes);
  const std::shared_ptr<CachedFile> file = is_harmless ? nullptr : known->file.lock();
  const bool is_open = file && file->handles().all > file->handles().opening;
  std::uint64_t mappable = attributes.size_bytes;
  if (is_harmless)
    known->permissions = permissions_of(attributes);
  else if (is_open && mappable > size.expected() && size.is_harmless(size.expected()))
    mappable = size.expected();  // the write has not returned yet
  else if (!context_.channel.invalidate_attributes(context_.numbers.to_node(attributes.inode)) && !size.is_changing())
    size.will_instantiate(attributes.size_bytes);
  // This cannot change i_size. If that has moved since the look, the kernel discards the reply.
  if (i_size) mappable = std::min(mappable, std::max(*i_size, size.low()));
  return std::exchange(attributes.size_bytes, mappable) == mappable && is_harmless;
}

void KernelCaches::note_created(const Attributes& attributes, BlockNo directory) {
  if (!context_.tracks_files) return;
  std::shared_ptr<KnownToKernel>& known = known_[attributes.inode];
  if (!known) known = std::make_shared<KnownToKernel>();
  known->size.will_instantiate(attributes.size_bytes);
  known->permissions = permissions_of(attributes);
  if (S_ISREG(attributes.mode)) known->created_in = directory;
  // A temporary file is looked up a few times, to get its attributes and its final name.
  known->lookups_before_lease = S_ISDIR(attributes.mode) ? 1 : 2;
}

std::uint64_t KernelCaches::tell_unconditionally(const Attributes& attributes, Stamp read_at) {
  links_.told(attributes, true);
  const std::uint64_t seconds = timeout(attributes.inode);
  if (KnownToKernel* known = find(attributes.inode)) known->permissions = permissions_of(attributes);
  return !context_.shared || (context_.recent_kernel && read_at == now()) ? seconds : 0;
}

std::uint64_t KernelCaches::name_timeout() const {
  return context_.shared ? 0 : kForeverSeconds;
}

std::uint64_t KernelCaches::tell_name(DentryLeases::Name name, const Attributes& found, std::uint32_t thread) {
  return !context_.shared || leases_.grant(name, found, thread) ? kForeverSeconds : 0;
}

void KernelCaches::tell_xattr(BlockNo inode) {
  if (KnownToKernel* known = find(inode)) known->attributes = true;
}

/// A reply that makes the kernel know the inode may not be applied yet. The kernel then either comes to know the inode,
/// or sends FORGET.
Task<void> KernelCaches::invalidate_attributes(BlockNo inode, Glock* demoting) {
  find(inode)->attributes = false;
  const InodeRef known = context_.filesystem != nullptr ? context_.filesystem->inodes().find(inode) : nullptr;
  while (!context_.channel.invalidate_attributes(context_.numbers.to_node(inode)) && known != nullptr &&
         known->lookups != 0 && !context_.cut_off) {
    // That FORGET may never come if the count is inexact. Such an entry has an attribute timeout of at most a
    // jiffy (RequestContext::encode()), so of a reply that is applied late only i_size lasts.
    if (!context_.references.is_exact(inode)) co_return lose_size_after_crash(inode);
    // That LOOKUP may still be waiting for the glock (prepare()).
    if (demoting != nullptr) demoting->serve_while_invalidating();
    co_await context_.executor.sleep_for(std::chrono::milliseconds(1));
  }
}

void KernelCaches::lose_size_after_crash(BlockNo inode) {
  KnownToKernel* known = context_.references.is_exact(inode) ? nullptr : find(inode);
  if (known == nullptr || !S_ISREG(known->permissions.mode)) return;
  known->size.lose_track(0);
  known->size.lose_track(kLastByte);
}

Task<void> KernelCaches::count_demotion(Glock& glock, GlockMode to) {
  ++demotions_;
  co_await before_demotion(glock, to);
  --demotions_;
}

Task<void> KernelCaches::before_demotion(Glock& glock, GlockMode to) {
  const BlockNo inode(glock.name().number);
  KnownToKernel* known = find(inode);
  if (glock.name().type == GlockType::inode) leases_.before_demotion(inode, to == GlockMode::unlocked);
  if (known == nullptr) co_return;
  if (glock.name().type != GlockType::data) {
    if (const std::shared_ptr<CachedFile> active = known->file.lock()) active->note_inode_glock_demoted();
    if (to == GlockMode::unlocked && S_ISDIR(known->permissions.mode))
      known->contended_until = context_.executor.recent() + kDirectoryContention;
    if (to == GlockMode::unlocked && known->attributes) co_await invalidate_attributes(inode, &glock);
    if (to == GlockMode::unlocked && listings_.contains(inode)) co_await listings_.invalidate(inode);
  } else if (S_ISREG(known->permissions.mode)) {
    const std::shared_ptr<CachedFile> demoted = file(inode);
    co_await demoted->before_demotion(glock, to);
  }
}

void KernelCaches::noticed(NodeSet sender, const FileNotice& notice, Acknowledge acknowledge) {
  // A file that is not open gets its size at the next OPEN.
  const auto open = open_.find(BlockNo(notice.inode));
  const std::shared_ptr<CachedFile> file = open != open_.end() ? open->second : nullptr;
  if (context_.cut_off) return acknowledge(Interest::none);
  if (notice.kind == FileNotice::Kind::truncated) return shrinks_.noticed(sender, notice, file, std::move(acknowledge));
  if (!file) return acknowledge(Interest::none);
  file->spawn(act_on(file, sender, notice, std::move(acknowledge)));
}

Task<void> KernelCaches::act_on(std::shared_ptr<CachedFile> file, NodeSet sender, FileNotice notice,
                                Acknowledge acknowledge) {
  if (notice.kind == FileNotice::Kind::write_back) {
    const bool is_writer = co_await file->write_back_for_reader();
    co_return acknowledge(is_writer ? Interest::all : Interest::none);
  }
  if (notice.kind == FileNotice::Kind::lowered) {
    while (file->size().is_cutting_page())
      co_await file->size().changed().wait();
    co_return acknowledge(Interest::all);
  }
  if (notice.size != 0 && file->size().defer_growth()) co_return acknowledge(Interest::all_but_growth);
  // It fails only if this node's handles of the file have become useless.
  static_cast<void>(co_await file->size().follow_growth(sender, notice.size));
  acknowledge(Interest::all);
}

void KernelCaches::notices_missed(NodeSet gone) {
  if (context_.cut_off) return;
  shrinks_.senders_left(gone);
  for (const auto& [inode, file] : open_) {
    file->size().distrust_notices();
    file->size().settle_in_background();
    // The lost node may have stamped the file, and the next file lock must then remove that stamp
    // (fs/core/file_stamps.h).
    if (const InodeRef known = context_.filesystem->inodes().find(inode)) known->seen_stamped = true;
  }
}

}  // namespace corral
