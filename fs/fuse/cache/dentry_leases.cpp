#include "fs/fuse/cache/dentry_leases.h"

#include <algorithm>
#include <ranges>

#include <sys/stat.h>

#include "fs/fuse/cache/kernel_caches.h"

namespace corral {

namespace {
/// With its records a lease takes about 500 bytes, so leases take at most a quarter of cache=.
constexpr std::size_t kCacheBytesPerLease = 2048;
/// One call may have to wait until all leases of a directory have ended. A walk ends one, and a notification many.
constexpr std::size_t kMostLeasesToWalk = 512;
constexpr std::size_t kMostLeasesToNotify = 8192;
/// For speed only. Ending a lease costs about as much as these LOOKUPs, so a busy inode loses at most half its speed.
constexpr std::uint8_t kLookupsAfterRevocation = 8;
/// The kernel rounds a timeout up to a jiffy, and trusts the attributes through the last one (fuse_time_to_jiffies(),
/// fuse_permission()). HZ is at least 100.
constexpr Duration kTimeoutRounding = std::chrono::milliseconds(20);

template <class Map, class Key>
auto values_at(const Map& map, const Key& key) {
  const auto [first, last] = map.equal_range(key);
  return std::ranges::to<std::vector>(std::ranges::subrange(first, last) | std::views::values);
}

template <class Map, class Key>
void erase_value(Map& map, const Key& key, const typename Map::mapped_type& value) {
  const auto [first, last] = map.equal_range(key);
  const auto found = std::find_if(first, last, [&value](const auto& entry) { return entry.second == value; });
  CHECK_INVARIANT(found != last);
  map.erase(found);
}
}  // namespace

DentryLeases::DentryLeases(KernelCaches& caches, CacheContext& context)
    : caches_(caches), context_(context), replies_(context) {}

DentryLeases::Directory* DentryLeases::find(BlockNo directory) const {
  const auto found = directories_.find(directory);
  return found != directories_.end() ? found->second.get() : nullptr;
}

std::vector<DentryLeases::LeaseRef> DentryLeases::leases_of(Name name) const {
  const Directory* directory = find(name.directory);
  return directory != nullptr ? values_at(directory->leases, name.name) : std::vector<LeaseRef>();
}

std::vector<DentryLeases::LeaseRef> DentryLeases::leases_of(BlockNo inode) const {
  return values_at(by_inode_, inode);
}

DentryLeases::LeaseRef DentryLeases::find_or_add(Name name, BlockNo inode) {
  for (const LeaseRef& lease : leases_of(name))
    if (lease->inode == inode) return lease;
  DirectoryRef& directory = directories_[name.directory];
  if (!directory) directory = std::make_shared<Directory>(context_.executor, name.directory);
  const std::uint64_t formal_number = context_.references.formal_number(context_.filesystem, inode);
  auto lease = std::make_shared<Lease>(
      Lease{.directory = name.directory,
            .name = std::string(name.name),
            .inode = inode,
            .generation = static_cast<std::uint32_t>(context_.references.generation_of(inode, formal_number)),
            .record = context_.ledger.note_lasting_lease(name.directory, name.name, inode)});
  directory->leases.emplace(lease->name, lease);
  by_inode_.emplace(inode, lease);
  return lease;
}

bool DentryLeases::has_unapplied_replies(Lease& lease) const {
  std::erase_if(lease.replies, [this](Reply reply) { return replies_.is_applied(reply); });
  return !lease.replies.empty();
}

void DentryLeases::expect(Lease& lease, Reply reply) {
  if (has_unapplied_replies(lease) && std::ranges::contains(lease.replies, reply.number, &Reply::number)) return;
  lease.replies.push_back(reply);
  if (reply.thread != 0) context_.ledger.note_lease(reply.thread, lease.directory, lease.name, lease.inode);
}

/// A reply that revalidates a dentry sets its timeout wherever the dentry has been moved to (fuse_dentry_revalidate()).
void DentryLeases::inherit(Lease& heir, const Lease& from) {
  for (const Reply reply : from.replies)
    if (!replies_.is_applied(reply)) expect(heir, reply);
}

bool DentryLeases::grant(Name name, const Attributes& found, std::uint32_t thread) {
  // A scan uses each name once or twice, so the first LOOKUPs give no lease.
  KnownToKernel* known = caches_.find(found.inode);
  if (known == nullptr || name.name == "." || name.name == "..") return false;
  Directory* directory = find(name.directory);
  if (directory != nullptr) drop_applied_removal(*directory);
  // The thread may have stalled before it sent this LOOKUP, while its dentry was moved and the name came back.
  const bool may_have_moved = context_.filesystem->inodes().peek(found.inode)->has_left_name(name.directory, name.name);
  const bool may_grant =
      context_.grants_leases && context_.control.reaches_mount() && !is_suspended_ && thread != 0 && !may_have_moved;
  // A directory has one dentry, which this reply moves here with its lease (d_splice_alias()).
  const std::vector<LeaseRef> earlier = S_ISDIR(found.mode) ? leases_of(found.inode) : std::vector<LeaseRef>();
  const bool is_on_record = std::ranges::contains(leases_of(name), found.inode, &Lease::inode);
  if (earlier.empty() && !is_on_record) {
    const std::size_t most_in_directory = context_.expires_entries ? kMostLeasesToNotify : kMostLeasesToWalk;
    const bool is_full = by_inode_.size() >= context_.cache_bytes / kCacheBytesPerLease ||
                         (directory != nullptr && directory->leases.size() >= most_in_directory);
    if (!may_grant || is_full) return false;
    if (known->lookups_before_lease != 0) {
      --known->lookups_before_lease;
      return false;
    }
  }
  const LeaseRef lease = find_or_add(name, found.inode);
  const bool is_removed = directory != nullptr && std::ranges::contains(directory->removal.leases, lease);
  const bool grants = may_grant && lease->state == State::valid && !is_removed;
  bool moves_dentry = false;
  for (const LeaseRef& elsewhere : earlier) {
    if (elsewhere == lease) continue;
    moves_dentry = true;
    inherit(*lease, *elsewhere);
  }
  if (grants || moves_dentry) expect(*lease, replies_.expect(thread));
  if (grants) lease->permissions = permissions_of(found);
  return grants;
}

void DentryLeases::removed(const fuse_in_header& request, std::initializer_list<Name> names) {
  // The thread holds these directories' locks, so their previous changes are applied.
  for (const Name& name : names)
    if (Directory* directory = find(name.directory))
      for (const LeaseRef& lease : std::exchange(directory->removal, {}).leases)
        end(lease);
  for (const Name& name : names) {
    for (const LeaseRef& lease : leases_of(name)) {
      Removal& removal = find(name.directory)->removal;
      removal.request = request.unique;
      removal.reply = replies_.expect(request.pid);
      removal.leases.push_back(lease);
    }
  }
}

Task<void> DentryLeases::moved(std::uint32_t thread, Name from, Name to, bool exchange) {
  std::vector<std::pair<Name, Name>> moves{{from, to}};
  if (exchange) moves.emplace_back(to, from);
  // The name may have meant another inode by now. A walk that has passed the gate must not find the old one at the
  // new name. If this fails, the new name's lease is revoked from the start.
  for (const auto& [source, target] : moves)
    if (std::ranges::contains(leases_of(source), State::revoked, &Lease::state))
      static_cast<void>(co_await pass_gate(source.directory, thread));
  std::vector<std::pair<LeaseRef, Name>> moving;
  for (const auto& [source, target] : moves)
    for (const LeaseRef& lease : leases_of(source))
      moving.emplace_back(lease, target);
  for (const auto& [lease, target] : moving) {
    const LeaseRef heir = find_or_add(target, lease->inode);
    std::erase(find(target.directory)->removal.leases, heir);
    heir->generation = lease->generation;
    heir->permissions = lease->permissions;
    inherit(*heir, *lease);
    expect(*heir, replies_.expect(thread));
    if (lease->state == State::revoked) revoke(*heir);
  }
}

void DentryLeases::failed(BlockNo directory, std::uint64_t request) {
  Directory* known = find(directory);
  if (known == nullptr || known->removal.request != request) return;
  for (const LeaseRef& lease : std::exchange(known->removal, {}).leases)
    revoke(*lease);
}

void DentryLeases::drop_applied_removal(Directory& directory) {
  if (!replies_.is_applied(directory.removal.reply)) return;
  for (const LeaseRef& lease : std::exchange(directory.removal, {}).leases)
    end(lease);
}

void DentryLeases::before_demotion(BlockNo inode, bool may_change) {
  // Another node could see that a name is gone, while a process here still finds it.
  if (Directory* directory = find(inode)) {
    drop_applied_removal(*directory);
    for (const LeaseRef& lease : directory->removal.leases)
      revoke(*lease);
  }
  if (!may_change) return;
  const std::vector<LeaseRef> leases = leases_of(inode);
  for (const LeaseRef& lease : leases)
    revoke(*lease);
  if (KnownToKernel* known = caches_.find(inode))
    known->lookups_before_lease =
        std::max<std::uint8_t>(known->lookups_before_lease, leases.empty() ? 1 : kLookupsAfterRevocation);
}

void DentryLeases::revoke_all() {
  for (const auto& [inode, lease] : by_inode_)
    revoke(*lease);
}

void DentryLeases::revoke(Lease& lease) {
  if (lease.state != State::valid) return;
  lease.state = State::revoked;
  Directory& directory = *find(lease.directory);
  // No reply lets the kernel cache the attributes of a closed directory.
  if (directory.revocations++ == directory.settled)
    context_.channel.invalidate_attributes(context_.numbers.to_node(lease.directory));
}

// NOLINTNEXTLINE(performance-unnecessary-value-param): the caller's reference may be the entry that is erased
void DentryLeases::end(LeaseRef lease) {
  if (std::exchange(lease->state, State::ended) == State::ended) return;
  Directory& directory = *find(lease->directory);
  erase_value(directory.leases, lease->name, lease);
  erase_value(by_inode_, lease->inode, lease);
  context_.ledger.drop_leases(lease->record);
  directory.changed.notify_all();
}

void DentryLeases::forget(BlockNo inode) {
  if (const Directory* directory = find(inode)) {
    while (!directory->leases.empty())
      end(directory->leases.begin()->second);
    directories_.erase(inode);
  }
  // The block has a new inode, but the kernel still has the dentries of the old one.
  const bool stays = context_.references.has_retired(inode);
  for (const LeaseRef& lease : leases_of(inode)) {
    if (stays)
      revoke(*lease);
    else
      end(lease);
  }
}

bool DentryLeases::is_closed(BlockNo directory) const {
  const Directory* known = find(directory);
  return known != nullptr && known->settled != known->revocations;
}

Duration DentryLeases::attribute_timeout(BlockNo directory) const {
  if (is_closed(directory) || context_.filesystem == nullptr) return {};
  const Time start = context_.executor.now() + kTimeoutRounding;
  return std::max(context_.filesystem->glocks().lock_space().owned_until(), start) - start;
}

}  // namespace corral
