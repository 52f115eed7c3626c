#include "fs/fuse/cache/dentry_leases.h"

#include <algorithm>

#include <sys/stat.h>

namespace corral {

namespace {
constexpr std::chrono::seconds kLease{2};
constexpr Duration kLeaseWithRounding = DentryLeases::kLongestLease;
static_assert(kLeaseWithRounding > kLease);
/// The lease of a reply that is proved within this time counts from its end. Later proofs are recorded one by one.
constexpr Duration kPromptProof = std::chrono::milliseconds(50);
constexpr Duration kBetweenSweeps = std::chrono::seconds(1);
/// For speed only: a directory that other nodes have just changed gets no leases for this long.
constexpr Duration kContention = std::chrono::seconds(1);
/// For speed only: a lease that has expired still gives the notification this long.
constexpr Duration kLeastWait = std::chrono::milliseconds(10);
/// For speed only: a notification that takes longer may be waiting for the directory's lock.
constexpr Duration kFirstLookAtThread = std::chrono::milliseconds(2);
/// At about 160 bytes each, leases take at most a twelfth of cache=.
constexpr std::size_t kCacheBytesPerLease = 2048;

/// For speed only: a directory with at most one file may be a mkdir(2) lock, which another node is about to remove.
bool is_worth_a_lease(const Attributes& found) {
  return S_ISDIR(found.mode) && (found.nlink > 2 || found.entries > 3);
}
}  // namespace

DentryLeases::DentryLeases(CacheContext& context)
    : context_(context), most_(context.cache_bytes / kCacheBytesPerLease), watch_(context.executor) {}

std::uint64_t DentryLeases::grant(BlockNo directory, std::string_view name, const Attributes& found,
                                  std::uint32_t thread) {
  if (!is_worth_a_lease(found)) return 0;
  const Time now = context_.executor.recent();
  forget_expired(now);
  // A thread outside this process's PID namespace has the ID 0, so its lease could never be seen to start.
  const bool refused =
      thread == 0 || count_ >= most_ || in_doubt(directory) || name == "." || name == ".." || is_contended(directory);
  // An earlier lease of the name stays on record, since the kernel may discard this reply.
  if (refused) return 0;
  Names& names = directories_[directory].names;
  auto place = names.lower_bound(name);
  if (place == names.end() || place->first != name) {
    place = names.emplace_hint(place, name, Lease{});
    ++count_;
  }
  Lease& lease = place->second;
  start_applied(lease);
  lease.inode = found.inode;
  lease.number = ++numbers_;
  lease.unapplied.push_back(applying_[thread] = {.thread = thread, .number = lease.number, .prepared = now});
  context_.ledger.note_lease(thread, directory, name, found.inode);
  if (watch_.running() == 0) watch_.spawn(watch_threads());
  return kLease.count();
}

void DentryLeases::heard_from(std::uint32_t thread) {
  const auto proved = applying_.extract(thread);
  context_.ledger.drop_leases(thread);
  if (proved && context_.executor.now() > proved.mapped().prepared + kPromptProof)
    applied_late_.insert(proved.mapped().number);
}

void DentryLeases::start_applied(Lease& lease) const {
  for (auto reply = lease.unapplied.begin(); reply != lease.unapplied.end();) {
    if (const auto found = applying_.find(reply->thread);
        found != applying_.end() && found->second.number == reply->number) {
      ++reply;
      continue;
    }
    const Time applied_by =
        applied_late_.contains(reply->number) ? context_.executor.now() : reply->prepared + kPromptProof;
    lease.until = std::max(lease.until, applied_by + kLeaseWithRounding);
    reply = lease.unapplied.erase(reply);
  }
}

/// A lease starts no earlier than its thread is seen elsewhere, so an idle node must look too.
Task<void> DentryLeases::watch_threads() {
  while (!applying_.empty()) {
    co_await context_.executor.sleep_for(kBetweenSweeps);
    co_await look_for_threads();
    // Only a sweep starts the leases of those threads.
    forget_expired(next_sweep_);
  }
}

Task<void> DentryLeases::look_for_threads() {
  if (applying_.empty()) co_return;
  const std::uint64_t last_reply = numbers_;
  std::vector<std::uint32_t> threads;
  threads.reserve(applying_.size());
  for (const auto& [thread, reply] : applying_)
    threads.push_back(thread);
  const std::vector<std::uint32_t> elsewhere = co_await context_.control.find_elsewhere(std::move(threads));
  for (const std::uint32_t thread : elsewhere) {
    const auto found = applying_.find(thread);
    // The thread may have got another lease after it was seen.
    if (found == applying_.end() || found->second.number > last_reply) continue;
    applied_late_.insert(found->second.number);
    context_.ledger.drop_leases(thread);
    applying_.erase(found);
  }
}

void DentryLeases::forget_expired(Time now) {
  if (now < next_sweep_) return;
  now = context_.executor.now();
  next_sweep_ = now + kBetweenSweeps;
  count_ = 0;
  for (auto& [address, directory] : directories_) {
    for (auto entry = directory.names.begin(); entry != directory.names.end();) {
      start_applied(entry->second);
      const bool expired = entry->second.unapplied.empty() && entry->second.until < now;
      entry = expired ? directory.names.erase(entry) : std::next(entry);
    }
    count_ += directory.names.size();
  }
  std::erase_if(directories_, [](const auto& entry) { return entry.second.names.empty(); });
  applied_late_.clear();
  std::erase_if(contended_until_, [now](const auto& entry) { return entry.second < now; });
}

DentryLeases::Names::node_type DentryLeases::take(BlockNo directory, std::string_view name) {
  const auto known = directories_.find(directory);
  if (known == directories_.end()) return {};
  Names& names = known->second.names;
  const auto found = names.find(name);
  return found != names.end() ? names.extract(found) : Names::node_type();
}

void DentryLeases::put(BlockNo directory, const std::string& name, Lease lease) {
  start_applied(lease);
  for (const Reply& reply : lease.unapplied)
    context_.ledger.note_lease(reply.thread, directory, name, lease.inode);
  directories_[directory].names.emplace(name, std::move(lease));
}

void DentryLeases::moved(BlockNo from, const std::string& old_name, BlockNo to, const std::string& new_name,
                         bool exchange) {
  const Names::node_type source = take(from, old_name);
  const Names::node_type target = take(to, new_name);
  if (source) put(to, new_name, source.mapped());
  if (target && exchange) put(from, old_name, target.mapped());
  if (!in_doubt(from) && !in_doubt(to)) return;
  doubt(from);
  doubt(to);
}

void DentryLeases::revoke(const std::function<bool(BlockNo)>& is_obsolete) {
  for (auto& [address, directory] : directories_)
    for (auto& [name, lease] : directory.names)
      if (is_obsolete(lease.inode)) lease.inode = kObsolete;
}

void DentryLeases::doubt(BlockNo directory) {
  contended_until_[directory] = context_.executor.recent() + kContention;
  if (const auto known = directories_.find(directory); known != directories_.end()) known->second.doubt = ++numbers_;
}

void DentryLeases::doubt_all() {
  for (auto& [address, directory] : directories_)
    directory.doubt = ++numbers_;
}

bool DentryLeases::in_doubt(BlockNo directory) const {
  const auto known = directories_.find(directory);
  return known != directories_.end() && known->second.doubt != 0;
}

bool DentryLeases::is_contended(BlockNo directory) const {
  const auto contended = contended_until_.find(directory);
  return contended != contended_until_.end() && context_.executor.recent() < contended->second;
}

Task<Result<>> DentryLeases::confirm(BlockNo directory, std::uint32_t thread) {
  const WaitScope waiting(WaitKind::locks);
  Executor& executor = context_.executor;
  forget_expired(executor.recent());
  if (!in_doubt(directory)) co_return Result<>{};
  // umount(8) looks at the root, and must not wait for a dead node that holds its glock.
  if (directory == context_.filesystem->root() && !co_await context_.filesystem->recovery_work().is_root_available()) {
    co_await executor.sleep_for(kLeaseWithRounding);
    co_return Result<>{};
  }
  CO_TRY(Directory changed, co_await find_changed(directory));
  if (std::ranges::any_of(changed.names, [](const auto& entry) { return !entry.second.unapplied.empty(); }))
    co_await look_for_threads();
  const Time now = executor.now();
  Time expired = now + kLeastWait;
  bool all_started = true;
  for (auto& [name, lease] : changed.names) {
    // A sweep may have dropped the record of a late proof since this copy was made.
    for (const Reply& reply : lease.unapplied)
      applied_late_.insert(reply.number);
    start_applied(lease);
    all_started &= lease.unapplied.empty();
    expired = std::max(expired, lease.unapplied.empty() ? lease.until : now + kLeaseWithRounding);
  }
  const auto done = std::make_shared<Event>(executor);
  context_.spawn(invalidate(directory, std::move(changed), done));
  for (Duration wait = kFirstLookAtThread; now + wait < expired; wait *= 4) {
    if (co_await done->wait_until(now + wait)) break;
    // While the directory is in doubt the kernel does not cache this reply, so its next walk asks again.
    if (co_await context_.control.checks_to_change(thread)) co_return Result<>{};
  }
  if (!co_await done->wait_until(expired) && !all_started) co_return fail(ESTALE);
  co_return Result<>{};
}

Task<Result<DentryLeases::Directory>> DentryLeases::find_changed(BlockNo directory) {
  Filesystem& filesystem = *context_.filesystem;
  CO_TRY(const InodeHold held, filesystem.operations().inodes.hold(directory));
  CO_TRY(const LockedInode locked, co_await filesystem.operations().inodes.lock(held, GlockMode::shared));
  Directory changed = directories_[directory];
  if (!locked.is_directory() || locked.dinode().nlink == 0) co_return changed;
  for (auto entry = changed.names.begin(); entry != changed.names.end();) {
    const auto found = co_await filesystem.directories().lookup(locked, entry->first);
    if (!found && found.error().code() != ENOENT) co_return std::unexpected(found.error());
    const bool same = (found ? found->address : BlockNo(0)) == entry->second.inode;
    entry = same ? changed.names.erase(entry) : std::next(entry);
  }
  co_return changed;
}

Task<void> DentryLeases::invalidate(BlockNo directory, Directory changed, std::shared_ptr<Event> done) {
  std::vector<std::string> names;
  names.reserve(changed.names.size());
  for (const auto& [name, lease] : changed.names)
    names.push_back(name);
  if (!names.empty())
    co_await context_.control.invalidate_entries(context_.numbers.to_node(directory), std::move(names));
  Directory& known = directories_[directory];
  for (const auto& [name, lease] : changed.names)
    if (const auto found = known.names.find(name); found != known.names.end() && found->second.number == lease.number)
      known.names.erase(found);
  if (known.doubt == changed.doubt) known.doubt = 0;
  done->set();
}

}  // namespace corral
