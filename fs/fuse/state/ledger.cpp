#include "fs/fuse/state/ledger.h"

#include <algorithm>
#include <cstring>
#include <map>

#include <fcntl.h>
#include <sys/stat.h>

#include "fs/fuse/state/saved_front.h"

namespace corral {

namespace {
/// The first word of a key.
enum Record : std::uint64_t {
  kInodeRecord = 1,
  kHandleRecord,
  kListingRecord,
  kLockRecord,
  kLockOwnerRecord,
  kLeaseRecord,
  kNameRecord,
  kCallRecord
};
/// The words of an inode's value.
enum InodeWord : std::size_t { kFormalNumber, kLookups, kMode, kVoided, kWasOpened };
/// In a lock's key, in place of its first byte.
constexpr std::uint64_t kFlockKey = kLastByte + 1;
constexpr std::uint64_t kUnrecordedRanges = kLastByte + 2;
constexpr unsigned kHandleBitsPerProcess = 40;
/// The numbers of lasting leases lie above all thread IDs.
constexpr std::uint64_t kLastingLeases = std::uint64_t{1} << 32;

SharedTable::Key inode_key(BlockNo inode) {
  return {kInodeRecord, inode.value};
}

SharedTable::Key lock_key(BlockNo inode, const FileLock& lock) {
  return {kLockRecord, inode.value, lock.owner, lock.kind == FileLockKind::flock ? kFlockKey : lock.first};
}

SharedTable::Value lock_value(const FileLock& lock) {
  return {std::to_underlying(lock.kind), std::to_underlying(lock.mode), lock.first, lock.last, lock.process};
}

/// Nothing is known of i_size, and a file that was ever opened may have any page.
void read_cached(BlockNo inode, std::uint32_t mode, bool was_opened, SavedFront& saved) {
  KnownToKernel known;
  known.permissions.mode = mode;
  known.attributes = true;
  if (S_ISREG(mode)) known.size.lose_track(kLastByte);
  // A directory's pages are its listing.
  if (was_opened || S_ISDIR(mode)) known.cached_end = ByteRange::kNoEnd;
  if (S_ISDIR(mode)) saved.listings.push_back({.directory = inode, .outdated = true});
  saved.cached.push_back({inode, std::move(known)});
}

void read_inode(BlockNo inode, const SharedTable::Value& value, SavedFront& saved) {
  saved.references.push_back(
      {inode, value[kFormalNumber], value[kLookups], static_cast<std::uint32_t>(value[kVoided])});
  saved.inexact.push_back(inode);
  read_cached(inode, static_cast<std::uint32_t>(value[kMode]), value[kWasOpened] != 0, saved);
}
}  // namespace

void Ledger::use(SharedTable table) {
  table_ = std::move(table);
  table_->for_each([this](const SharedTable::Key& key, const SharedTable::Value&) {
    if (key[0] == kLockRecord) locks_.insert(key);
    if (key[0] == kCallRecord) inherited_calls_.emplace(key[1]);
    if (key[0] != kLeaseRecord && key[0] != kNameRecord) return;
    std::uint64_t& records = lease_records_[key[1]];
    if (records == 0 && key[1] > kLastingLeases) {
      inherited_leases_.push_back(key[1]);
      last_lasting_lease_ = std::max(last_lasting_lease_, key[1] - kLastingLeases);
    }
    records = std::max(records, key[2] + 1);
  });
}

void Ledger::note_entry(BlockNo inode, std::uint64_t formal_number, std::uint64_t lookups, std::uint32_t mode) {
  if (!table_) return;
  SharedTable::Value value = table_->find(inode_key(inode)).value_or(SharedTable::Value{});
  value[kFormalNumber] = formal_number;
  value[kLookups] = lookups;
  value[kMode] = mode;
  table_->put(inode_key(inode), value);
}

void Ledger::change_inode(BlockNo inode, std::size_t word, std::uint64_t value) {
  std::optional<SharedTable::Value> words = table_ ? table_->find(inode_key(inode)) : std::nullopt;
  if (words && std::exchange((*words)[word], value) != value) table_->put(inode_key(inode), *words);
}

void Ledger::note_lookups(BlockNo inode, std::uint64_t lookups) {
  if (lookups != 0) return change_inode(inode, kLookups, lookups);
  if (table_) table_->erase(inode_key(inode));
}

void Ledger::note_voided(BlockNo inode, std::uint32_t times) {
  change_inode(inode, kVoided, times);
}

void Ledger::note_opened(const OpenFile& file) {
  if (!table_) return;
  // The reply to a CREATE is encoded later.
  if (!table_->find(inode_key(file.inode))) note_entry(file.inode, file.formal_number, 1, S_IFREG);
  change_inode(file.inode, kWasOpened, 1);
  table_->put({kHandleRecord, file.inode.value, file.handle},
              {file.flags, file.opener, file.formal_number, file.stamp,
               static_cast<std::uint64_t>(file.changed_at.seconds), file.changed_at.nanoseconds});
}

void Ledger::note_listing(BlockNo directory, std::uint64_t handle) {
  if (table_) table_->put({kListingRecord, directory.value, handle}, {});
}

void Ledger::note_closed(BlockNo inode, std::uint64_t handle) {
  if (!table_) return;
  table_->erase({kHandleRecord, inode.value, handle});
  table_->erase({kListingRecord, inode.value, handle});
}

void Ledger::drop_lost_handles(const std::function<bool(BlockNo, std::uint64_t)>& survives) {
  if (!table_) return;
  std::vector<SharedTable::Key> lost;
  table_->for_each([&](const SharedTable::Key& key, const SharedTable::Value&) {
    if (key[0] == kHandleRecord && !survives(BlockNo(key[1]), key[2])) lost.push_back(key);
  });
  for (const SharedTable::Key& key : lost)
    table_->erase(key);
}

/// New records are written before old ones are erased, so that an owner never seems to have unlocked too early.
void Ledger::note_locks(BlockNo inode, const FileLock& change, const std::optional<std::vector<FileLock>>& held) {
  if (!table_) return;
  std::set<SharedTable::Key> current;
  const auto put = [&](const SharedTable::Key& key, const FileLock& lock) {
    if (table_->find(key) != lock_value(lock)) table_->put(key, lock_value(lock));
    locks_.insert(key);
    current.insert(key);
  };
  const auto erase_others = [&](const SharedTable::Key& from, const SharedTable::Key& to) {
    for (auto key = locks_.lower_bound(from); key != locks_.end() && *key < to;) {
      if (!current.contains(*key)) table_->erase(*key);
      key = current.contains(*key) ? std::next(key) : locks_.erase(key);
    }
  };
  if (held) {
    for (const FileLock& lock : *held)
      put(lock_key(inode, lock), lock);
    return erase_others({kLockRecord, inode.value}, {kLockRecord, inode.value + 1});
  }
  const bool is_flock = change.kind == FileLockKind::flock;
  const SharedTable::Key key{kLockRecord, inode.value, change.owner, is_flock ? kFlockKey : kUnrecordedRanges};
  if (change.mode != FileLockMode::unlocked || change.first != 0 || change.last != kLastByte)
    return put(key, {.kind = change.kind, .mode = FileLockMode::write, .owner = change.owner});
  erase_others({kLockRecord, inode.value, change.owner, is_flock ? kFlockKey : 0},
               {kLockRecord, inode.value, change.owner, key[3] + 1});
}

void Ledger::note_lock_owner(BlockNo inode, std::uint64_t handle, std::uint64_t owner, bool present) {
  if (!table_) return;
  const SharedTable::Key key{kLockOwnerRecord, inode.value, handle, owner};
  if (!present)
    table_->erase(key);
  else if (!table_->find(key))
    table_->put(key, {});
}

/// The name is written first and erased last, so a lease on record always has its name.
void Ledger::note_lease(std::uint64_t thread, BlockNo directory, std::string_view name, BlockNo inode) {
  if (!table_) return;
  std::uint64_t& records = lease_records_[thread];
  const std::uint64_t first = records;
  for (std::size_t done = 0; done < name.size(); done += sizeof(SharedTable::Value)) {
    SharedTable::Value part{};
    std::memcpy(part.data(), name.data() + done, std::min(sizeof(part), name.size() - done));
    table_->put({kNameRecord, thread, records++}, part);
  }
  table_->put({kLeaseRecord, thread, first}, {directory.value, inode.value, name.size()});
}

std::uint64_t Ledger::note_lasting_lease(BlockNo directory, std::string_view name, BlockNo inode) {
  const std::uint64_t number = kLastingLeases + ++last_lasting_lease_;
  note_lease(number, directory, name, inode);
  return number;
}

void Ledger::drop_inherited_leases() {
  for (const std::uint64_t number : std::exchange(inherited_leases_, {}))
    drop_leases(number);
}

void Ledger::drop_leases(std::uint64_t thread) {
  const auto records = lease_records_.extract(thread);
  for (std::uint64_t index = 0; records && index < records.mapped(); ++index) {
    table_->erase({kLeaseRecord, thread, index});
    table_->erase({kNameRecord, thread, index});
  }
}

void Ledger::note_call(BlockNo inode, bool begins) {
  if (!table_) return;
  if (begins) {
    calls_.insert(inode);
    return table_->put({kCallRecord, inode.value}, {});
  }
  calls_.extract(inode);
  if (!calls_.contains(inode) && !had_call(inode)) table_->erase({kCallRecord, inode.value});
}

void Ledger::drop_inherited_calls() {
  for (const BlockNo inode : std::exchange(inherited_calls_, {}))
    if (table_ && !calls_.contains(inode)) table_->erase({kCallRecord, inode.value});
}

std::string Ledger::read_name(SharedTable::Key lease, std::size_t length) const {
  std::string name;
  for (lease[0] = kNameRecord; name.size() < length; ++lease[2]) {
    const SharedTable::Value part = table_->find(lease).value_or(SharedTable::Value{});
    name.append(reinterpret_cast<const char*>(part.data()), std::min(sizeof(part), length - name.size()));
  }
  return name;
}

SavedFront Ledger::read(BlockNo root, std::uint64_t restarts) const {
  SavedFront saved;
  saved.incarnations = restarts;
  saved.handles_opened = restarts << kHandleBitsPerProcess;
  saved.first_valid_handle = saved.handles_opened + 1;
  // The kernel always has the root, which has no lookup count.
  read_cached(root, S_IFDIR, false, saved);
  std::map<BlockNo, std::uint32_t> open;
  std::map<BlockNo, std::uint64_t> listing_handles;
  std::set<BlockNo> with_unrecorded_ranges;
  table_->for_each([&](const SharedTable::Key& key, const SharedTable::Value& value) {
    const BlockNo inode(key[1]);
    const auto word = [&value](std::size_t index) { return static_cast<std::uint32_t>(value[index]); };
    if (key[0] == kInodeRecord) read_inode(inode, value, saved);
    if (key[0] == kListingRecord) listing_handles[inode] = key[2];
    if (key[0] == kLockOwnerRecord) saved.lock_owners.push_back({inode, key[2], key[3]});
    if (key[0] == kLeaseRecord) {
      SavedFront::Lease& lease =
          saved.leases.emplace_back(BlockNo(value[0]), read_name(key, value[2]), BlockNo(value[1]));
      if (key[1] < kLastingLeases) lease.threads.push_back(static_cast<std::uint32_t>(key[1]));
    }
    if (key[0] == kHandleRecord) {
      ++open[inode];
      saved.surviving_handles.push_back(
          {inode, key[2], word(0), word(1), value[2], value[3], {static_cast<std::int64_t>(value[4]), word(5)}});
    }
    if (key[0] != kLockRecord) return;
    if (key[3] == kUnrecordedRanges) with_unrecorded_ranges.insert(inode);
    saved.locks.push_back({inode,
                           {static_cast<FileLockKind>(value[0]), static_cast<FileLockMode>(value[1]), value[2],
                            value[3], key[2], word(4)}});
  });
  std::erase_if(saved.surviving_handles, [&](const auto& one) { return with_unrecorded_ranges.contains(one.inode); });
  // The first handle of a file decides what it is compared with.
  std::ranges::sort(saved.surviving_handles, {}, &SavedFront::Handle::handle);
  std::ranges::sort(saved.references, {}, &SavedFront::Reference::inode);
  for (const auto& [inode, count] : open)
    saved.open_files.push_back({.inode = inode, .handles = {.all = count}});
  for (SavedFront::Listing& listing : saved.listings)
    listing.handle = listing_handles[listing.directory];
  return saved;
}

}  // namespace corral
