// Ends the revoked leases of a directory while path walks wait at its gate. These are members of DentryLeases.
//
// A waiting thread may hold the directory's lock, which NOTIFY_INVAL_ENTRY needs. That notification would also detach
// what is mounted on a dentry that is still true. So it is the last of three steps:
//
// 1. expire(): the server walks the name itself, and replies to that LOOKUP with the timeout 0. This needs no lock
//    and no glock of the inode. But a reply that is applied later would set the timeout again. For many names it first
//    tries notifications that only expire them.
// 2. renew(): otherwise the server looks the name up. If nothing has changed, the lease is valid again.
// 3. invalidate(): otherwise the dentry is stale, and no reply can revive it once it is unhashed.
#include <algorithm>
#include <ranges>

#include "fs/fuse/cache/kernel_caches.h"

namespace corral {

namespace {
/// For speed only: a busy thread soon sends its next request, which spares the glocks of the second step.
constexpr Duration kWaitForThread = std::chrono::milliseconds(2);
/// For speed only: a walk that takes longer may be waiting for the directory's lock, because the dentry was evicted.
constexpr Duration kWaitForWalk = std::chrono::milliseconds(100);
/// For speed only: so many walks are worth a notification. While that waits for the directory's lock, so do lookups.
constexpr std::size_t kLeastLeasesToNotify = 16;
constexpr Duration kWaitForEachNotification = std::chrono::microseconds(200);
/// These end a deadlock with ESTALE. The kernel repeats a call only once (retry_estale()), and then waits at the gate
/// without the lock. So a thread that was refused waits much longer.
constexpr Duration kWaitForLock = std::chrono::seconds(2);
constexpr Duration kWaitAfterRefusal = std::chrono::seconds(60);
constexpr Duration kBetweenLooksAtGate = std::chrono::milliseconds(100);
}  // namespace

Task<Result<>> DentryLeases::pass_gate(BlockNo directory, std::uint32_t thread) {
  if (!is_closed(directory)) co_return Result<>{};
  const WaitScope waiting(WaitKind::locks);
  const DirectoryRef gate = directories_.at(directory);
  const Time arrived = context_.executor.now();
  for (const std::uint64_t wanted = gate->revocations; gate->settled < wanted;) {
    if (context_.cut_off) co_return fail(EIO);
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    if (!std::exchange(gate->is_settling, true)) {
      context_.spawn(settle(gate));
      continue;
    }
    const std::optional<Time> since = gate->awaits_lock_since;
    if (!since) {
      co_await gate->changed.wait_interruptibly();
      continue;
    }
    const Time now = context_.executor.now();
    if (now - std::max(arrived, *since) >= (gate->refused.contains(thread) ? kWaitAfterRefusal : kWaitForLock)) {
      gate->refused.insert(thread);
      co_return fail(ESTALE);
    }
    co_await gate->changed.wait_until(now + kBetweenLooksAtGate);
  }
  co_return Result<>{};
}

/// One round. A thread waits for it, so the mount is busy for as long as the server's descriptors are open.
Task<void> DentryLeases::settle(DirectoryRef directory) {
  const std::uint64_t round = directory->revocations;
  std::vector<LeaseRef> revoked;
  for (const auto& [name, lease] : directory->leases)
    if (lease->state == State::revoked) revoked.push_back(lease);
  if (revoked.size() >= kLeastLeasesToNotify && context_.expires_entries)
    co_await try_to_expire_together(directory, revoked);
  auto descriptors = std::make_shared<Descriptors::element_type>();
  for (const LeaseRef& lease : revoked)
    co_await settle_one(directory, lease, descriptors);
  const bool has_opened = *descriptors != nullptr;
  descriptors.reset();
  if (has_opened) co_await context_.control.await_closes();
  if (!context_.cut_off) directory->settled = round;
  directory->is_settling = false;
  directory->refused.clear();
  directory->changed.notify_all();
}

Task<void> DentryLeases::try_to_expire_together(DirectoryRef directory, std::vector<LeaseRef> leases) {
  co_await replies_.look_for_threads();
  std::erase_if(leases,
                [&](const LeaseRef& lease) { return !is_due(*directory, *lease) || has_unapplied_replies(*lease); });
  if (leases.empty() || std::exchange(directory->is_notifying, true)) co_return;
  Executor& executor = context_.executor;
  const Time give_up =
      executor.now() + std::min(static_cast<int>(leases.size()) * kWaitForEachNotification, kWaitForWalk);
  context_.spawn(expire_together(directory, std::move(leases)));
  while (directory->is_notifying && executor.now() < give_up)
    co_await directory->changed.wait_until(give_up);
}

Task<void> DentryLeases::expire_together(DirectoryRef directory, std::vector<LeaseRef> leases) {
  std::vector<std::string> names;
  std::vector<std::uint32_t> renewals;
  for (const LeaseRef& lease : leases) {
    names.push_back(lease->name);
    renewals.push_back(lease->renewals);
  }
  const Result<> expired =
      co_await context_.control.expire_entries(context_.numbers.to_node(directory->address), std::move(names));
  for (const auto& [lease, before] : std::views::zip(leases, renewals))
    if (expired && lease->renewals == before && !has_unapplied_replies(*lease)) end(lease);
  directory->is_notifying = false;
  directory->changed.notify_all();
}

bool DentryLeases::is_due(Directory& directory, const Lease& lease) {
  drop_applied_removal(directory);
  return lease.state == State::revoked && !context_.cut_off;
}

Task<void> DentryLeases::settle_one(DirectoryRef directory, LeaseRef lease, Descriptors descriptors) {
  Executor& executor = context_.executor;
  // The glock may be on a hung node, and the lease may expire meanwhile. So the lookup runs beside this loop.
  using Verdict = std::optional<Result<bool>>;
  const auto judge = [](Task<Result<bool>> renewing, std::shared_ptr<Verdict> verdict,
                        DirectoryRef gate) -> Task<void> {
    *verdict = co_await std::move(renewing);
    gate->changed.notify_all();
  };
  std::shared_ptr<Verdict> is_renewed;
  for (Duration pause = kWaitForThread;;) {
    co_await try_to_expire(directory, lease, descriptors);
    if (!is_due(*directory, *lease)) co_return;
    if (!is_renewed) {
      is_renewed = std::make_shared<Verdict>();
      context_.spawn(judge(renew(lease), is_renewed, directory));
    }
    if (!*is_renewed) co_await directory->changed.wait_until(executor.now() + kBetweenLooksAtGate);
    const Verdict verdict = *is_renewed;
    if (!verdict) continue;
    if (verdict->value_or(false)) co_return;
    if (*verdict) break;
    is_renewed = nullptr;
    co_await executor.sleep_for(pause);
    pause = std::min(2 * pause, kBetweenLooksAtGate);
  }
  // The thread of a removal may have left its call. That spares a name which was given to another inode.
  co_await replies_.look_for_threads();
  if (!is_due(*directory, *lease)) co_return;
  directory->awaits_lock_since = executor.now();
  directory->changed.notify_all();
  context_.spawn(invalidate(directory, lease));
  while (is_due(*directory, *lease))
    co_await directory->changed.wait_until(executor.now() + kBetweenLooksAtGate);
  directory->awaits_lock_since.reset();
}

Task<void> DentryLeases::try_to_expire(DirectoryRef directory, LeaseRef lease, Descriptors descriptors) {
  Executor& executor = context_.executor;
  const auto lacks_evidence = [&] { return is_due(*directory, *lease) && has_unapplied_replies(*lease); };
  if (lacks_evidence()) co_await replies_.look_for_threads();
  if (lacks_evidence()) {
    co_await executor.sleep_for(kWaitForThread);
    co_await replies_.look_for_threads();
  }
  if (!is_due(*directory, *lease) || has_unapplied_replies(*lease) || !context_.control.reaches_mount()) co_return;
  if (!directory->walks.try_emplace(lease->name, lease->inode).second) co_return;
  context_.spawn(expire(directory, lease, std::move(descriptors)));
  const Time give_up = executor.now() + kWaitForWalk;
  while (is_due(*directory, *lease) && directory->walks.contains(lease->name) && executor.now() < give_up)
    co_await directory->changed.wait_until(give_up);
}

Task<void> DentryLeases::expire(DirectoryRef directory, LeaseRef lease, Descriptors descriptors) {
  const std::uint32_t renewals = lease->renewals;
  KernelControl::Target target = context_.target(directory->address);
  target.descriptors = descriptors.get();
  const Result<bool> names_other = co_await context_.control.revalidate(target, lease->name, lease->inode.value);
  descriptors.reset();
  const bool has_asked = directory->walks.extract(lease->name).mapped().has_asked;
  // Without an incarnation the reply may have become an error, which leaves the timeout alone.
  const bool is_proved = names_other && (*names_other || has_asked) && !context_.cut_off;
  if (is_proved && lease->renewals == renewals && !has_unapplied_replies(*lease)) end(lease);
  directory->changed.notify_all();
}

std::optional<BlockNo> DentryLeases::note_own_lookup(Name name, KernelControl::Origin origin) {
  Directory* directory = find(name.directory);
  if (directory == nullptr) return std::nullopt;
  const auto found = directory->walks.find(name.name);
  if (found == directory->walks.end() || std::exchange(found->second.has_asked, true)) return std::nullopt;
  // The other LOOKUPs show that the dentry has no lease, or that there is none. A reply could make a stale one.
  return origin == KernelControl::Origin::repeated_walk ? std::optional(found->second.inode) : std::nullopt;
}

/// Returns false if the dentry is stale, and fails if it is worth trying again. The kernel checks ownership without
/// asking for attributes (setattr_prepare(), __check_sticky()), so it must have the present owner too.
Task<Result<bool>> DentryLeases::renew(LeaseRef lease) {
  const Result<Entry> entry = co_await context_.filesystem->operations().names.lookup(lease->directory, lease->name);
  if (!entry) {
    const Error& error = entry.error();
    const bool is_gone = error.code() == ENOENT || error.code() == ESTALE || error.kind() == ErrorKind::corrupt;
    // After any other error the node may be losing its disk or its locks, and its mounts must stay.
    if (is_gone && !context_.filesystem->volume().withdrawn) co_return false;
    co_return std::unexpected(error);
  }
  const Attributes& found = entry->attributes;
  const auto generation = static_cast<std::uint32_t>(context_.references.generation_of(found.inode, found.generation));
  context_.references.forget(context_.filesystem, context_.numbers.to_node(found.inode), 1);
  const KnownToKernel* known = caches_.find(lease->inode);
  if (lease->state != State::revoked || known == nullptr || context_.cut_off || found.inode != lease->inode ||
      generation != lease->generation)
    co_return false;
  if (lease->permissions == known->permissions && known->permissions == permissions_of(found)) {
    lease->state = State::valid;
    ++lease->renewals;
    co_return true;
  }
  if (!context_.control.reaches_mount() && lease->permissions) co_return false;
  const std::shared_ptr<CachedFile> file = caches_.file(lease->inode);
  co_await file->size().refresh_attributes();
  lease->permissions = file->known().permissions;
  co_return fail(EAGAIN);
}

/// The notification waits for the directory's lock, and so for the replies that make or move dentries there.
Task<void> DentryLeases::invalidate(DirectoryRef directory, LeaseRef lease) {
  const std::uint32_t renewals = lease->renewals;
  std::vector<std::string> names{lease->name};
  co_await context_.control.invalidate_entries(context_.numbers.to_node(directory->address), std::move(names));
  if (lease->renewals == renewals) end(lease);
}

/// A lease is renewed if its thread is busy, or if the walk is slow.
Task<Result<>> DentryLeases::suspend() {
  constexpr int kMostRounds = 20;
  is_suspended_ = true;
  for (int round = 0; round < kMostRounds && !by_inode_.empty(); ++round) {
    if (round != 0) co_await context_.executor.sleep_for(kBetweenLooksAtGate);
    revoke_all();
    const auto directories = std::ranges::to<std::set>(std::views::keys(directories_));
    for (const BlockNo directory : directories)
      static_cast<void>(co_await pass_gate(directory, 0));
  }
  if (by_inode_.empty()) co_return Result<>{};
  co_return fail(EBUSY,
                 "a process has been computing since it used the name of inode {}, whose dentry must expire first; try "
                 "again later",
                 by_inode_.begin()->first.value);
}

}  // namespace corral
