#include "fs/core/names/inodes_ahead.h"

#include <algorithm>
#include <utility>

#include <dirent.h>

#include "base/ondisk/validate.h"
#include "fs/core/names/directory_cookie.h"

namespace corral {

namespace {
/// The batch size for glocks that other nodes must demote. That work delays their own applications.
constexpr std::size_t kWantedTogether = 512;
/// Each file that is read earns so many requests for the data glocks of files that were looked up this recently.
constexpr std::size_t kDataCreditPerRead = 8;
constexpr Duration kReadFollowsWithin = std::chrono::seconds(1);

/// Data that another node may change must not be cached. A glock with waiters, local or remote, may be in a demote that
/// has already invalidated its cache.
bool may_read_under(const Glock& glock) {
  return !glock.wanted_elsewhere() && !glock.contended() && covers(glock.node_mode(), GlockMode::shared);
}

/// True if no local request has asked for the glock.
bool is_to_be_had(const Glock& glock) {
  return glock.node_mode() == GlockMode::unlocked && !glock.wanted_elsewhere() && !glock.contended();
}
}  // namespace

InodesAhead::InodesAhead(Volume& volume, Directories& directories)
    : volume_(volume),
      directories_(directories),
      asking_(std::make_unique<Scope>(volume.executor)),
      wanting_(std::make_unique<Scope>(volume.executor)) {}

Task<DirectoryCookie> InodesAhead::fetch(const LockedInode& directory, DirectoryCookie cookie, std::size_t entries) {
  co_return (co_await fetch_some(directory, cookie, entries)).reached;
}

Task<InodesAhead::Fetched> InodesAhead::fetch_some(const LockedInode& directory, DirectoryCookie cookie,
                                                   std::size_t entries) {
  std::vector<GlockRef> had;
  std::vector<GlockRef> to_be_had;
  std::vector<DirectoryEntry> remote;
  Fetched fetched{};
  auto collect = [&](std::string_view name, const DirectoryEntry& entry, DirectoryCookie next) {
    fetched.reached = next;
    if (name != "." && name != ".." && !volume_.cache.contains(entry.address)) {
      GlockRef glock = volume_.glocks.get(GlockType::inode, entry.address.value);
      if (may_read_under(*glock)) {
        had.push_back(std::move(glock));
      } else if (is_to_be_had(*glock)) {
        to_be_had.push_back(std::move(glock));
        remote.push_back(entry);
      }
    }
    return ++fetched.listed < entries;
  };
  const Result<> done = co_await directories_.list(directory, cookie, collect);
  if (!done || fetched.listed < entries) fetched.reached = 0;
  read(had);
  const std::size_t wanted = credit_.spend(had.size() + to_be_had.size());
  volume_.glocks.set_reads_widely(wanted != 0);
  if (asking_ == nullptr) co_return fetched;
  for (std::size_t i = 0; i < to_be_had.size(); ++i) {
    asking_->spawn(ask(volume_.glocks.get(GlockType::iopen, to_be_had[i]->name().number)));
    if (i < wanted)
      wanting_->spawn(want_and_read(std::move(to_be_had[i])));
    else
      asking_->spawn(ask_and_read(std::move(to_be_had[i])));
    may_be_read(remote[i]);
  }
  co_return fetched;
}

/// The lock keeps the inode and its members alive.
Task<void> InodesAhead::fetch_next(const LockedInode& directory, std::size_t entries) {
  LookupAhead& ahead = *directory.inode().lookup_ahead;
  if (volume_.glocks.clustered()) entries = std::min(entries, kWantedTogether);
  const Fetched fetched = co_await fetch_some(directory, ahead.next(), entries);
  ahead.advance(fetched.reached, fetched.listed);
}

/// True if the inode is in memory or already requested.
bool InodesAhead::is_coming(BlockNo inode) const {
  return volume_.cache.contains(inode) ||
         (volume_.glocks.clustered() && volume_.glocks.get(GlockType::inode, inode.value)->contended());
}

Task<void> InodesAhead::listed(const LockedInode& directory) {
  if (!volume_.glocks.clustered()) co_return;
  std::unique_ptr<LookupAhead>& ahead = directory.inode().lookup_ahead;
  if (ahead == nullptr) ahead = std::make_unique<LookupAhead>();
  if (!credit_.is_trusted()) co_return ahead->note_listing();
  co_await fetch_next(directory, ahead->begin());
}

Task<void> InodesAhead::looked_up(const LockedInode& directory, std::string_view name, const DirectoryEntry& entry) {
  const BlockNo inode = entry.address;
  const bool coming = is_coming(inode);
  const GlockName iopen{GlockType::iopen, inode.value};
  // Without a cluster, a glock costs no message and needs no prefetch.
  const bool costs = volume_.glocks.clustered() && !volume_.glocks.lock_space().unshared(iopen);
  if (!coming && costs && asking_ != nullptr) asking_->spawn(ask(volume_.glocks.get(iopen.type, iopen.number)));
  if (!coming && costs) may_be_read(entry);
  std::unique_ptr<LookupAhead>& ahead = directory.inode().lookup_ahead;
  if (ahead == nullptr) {
    if (coming) co_return;
    ahead = std::make_unique<LookupAhead>();
  }
  if (ahead->foresaw(place_of(HashedName(name).hash, name))) {
    credit_.guessed_right();
    // Until the prefetch is trusted, each of another node's files costs a round trip. So the first hits count twice.
    if (!credit_.is_trusted()) credit_.guessed_right();
  }
  if (const std::size_t entries = ahead->note(coming, credit_.is_trusted()); entries != 0)
    co_await fetch_next(directory, entries);
}

void InodesAhead::may_be_read(const DirectoryEntry& entry) {
  if (entry.type != DT_REG) return;
  const Time now = volume_.executor.recent();
  if (std::exchange(unread_until_, now + kReadFollowsWithin) < now) unread_.clear();
  if (unread_.size() == kWantedTogether) unread_.pop_front();
  unread_.push_back(entry.address);
  ask_for_data();
}

void InodesAhead::will_read(BlockNo inode) {
  if (volume_.glocks.lock_space().unshared({GlockType::data, inode.value})) return;
  if (unread_until_ < volume_.executor.recent()) unread_.clear();
  unread_.push_front(inode);
  data_credit_ = std::min(data_credit_ + kDataCreditPerRead, kWantedTogether);
  ask_for_data();
}

void InodesAhead::ask_for_data() {
  for (; asking_ != nullptr && data_credit_ != 0 && !unread_.empty(); --data_credit_) {
    const BlockNo inode = unread_.front();
    unread_.pop_front();
    asking_->spawn(ask(volume_.glocks.get(GlockType::data, inode.value)));
  }
}

Task<void> InodesAhead::close() {
  wanting_.reset();
  if (const std::unique_ptr<Scope> asking = std::move(asking_)) co_await asking->join();
  came_.clear();
}

void InodesAhead::read(const std::vector<GlockRef>& inodes) {
  std::vector<BlockCache::Wanted> wanted;
  for (const GlockRef& glock : inodes) {
    // It may have been demoted since the grant.
    if (may_read_under(*glock)) wanted.push_back({&glock->blocks(), BlockNo(glock->name().number)});
  }
  volume_.cache.read_ahead(std::move(wanted), ondisk::check_dinode);
}

/// Caches the glock on this node, unless that would force another node to demote.
Task<void> InodesAhead::ask(GlockRef glock) {
  if (!is_to_be_had(*glock)) co_return;
  [[maybe_unused]] const auto holder = co_await glock->attempt(GlockMode::shared, LockHow::attempt_unnoticed);
}

Task<void> InodesAhead::ask_and_read(GlockRef inode) {
  co_await ask(inode);
  read_soon(std::move(inode));
}

/// Holds nothing while it waits, so it blocks no other node.
Task<void> InodesAhead::want_and_read(GlockRef inode) {
  {
    [[maybe_unused]] const auto holder = co_await inode->acquire(GlockMode::shared);
  }
  read_soon(std::move(inode));
}

void InodesAhead::read_soon(GlockRef inode) {
  came_.push_back(std::move(inode));
  if (came_.size() == 1 && asking_ != nullptr) asking_->spawn(read_what_came());
}

/// Runs after all grants of the same message have been processed.
Task<void> InodesAhead::read_what_came() {
  co_await volume_.executor.yield();
  read(std::exchange(came_, {}));
}

}  // namespace corral
