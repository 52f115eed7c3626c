/// The questions, replies and news that the nodes exchange for their reports (fs/node/peer_queries.h).
#pragma once

#include "fs/control/reports/cluster.h"

namespace corral::peers {

struct FileLockKey {
  std::uint64_t inode = 0;
  bool flock = false;
  bool write = false;
  std::uint64_t first = 0;
  std::uint64_t last = 0;
  std::uint64_t owner = 0;
  bool operator==(const FileLockKey&) const = default;
};
JSON_KEYS(FileLockKey, inode, flock, write, first, last, owner)

/// Identifies what a request waits for. Requests of one node that wait for the same glock have the same key.
struct LockKey {
  std::uint32_t slot = 0;
  std::optional<std::string> glock{};
  std::optional<Flat<FileLockKey>> file{};  ///< instead of `glock`
  bool operator==(const LockKey&) const = default;
};
JSON_KEYS(LockKey, slot, glock, file)

struct Question {
  std::string ask{};  ///< the subject
  std::optional<std::int64_t> interval_ms{};
  std::optional<std::vector<LockKey>> wanted{};
  std::optional<std::vector<std::uint64_t>> inodes{};
};
JSON_KEYS(Question, ask, interval_ms, wanted, inodes)

/// Part of every reply: the nodes that have failed and not rejoined.
struct Absent {
  std::vector<reports::MissingNode> absent{};
};
JSON_KEYS(Absent, absent)

struct FileLoad {
  Flat<reports::Rates> rates{};
  std::uint64_t inode = 0;
  std::string path{};
  Nullable<reports::Process> process{};
};
JSON_KEYS(FileLoad, rates, inode, path, process)

struct Moves {
  Flat<reports::Moving> moving{};
  double lost_percent = 0;
  std::uint64_t hand_overs = 0;
  std::uint64_t exclusive_data = 0;
  std::uint64_t changes = 0;
  std::uint64_t access_times = 0;
  Nullable<reports::Process> process{};
};
JSON_KEYS(Moves, moving, lost_percent, hand_overs, exclusive_data, changes, access_times, process)

/// The reply to "activity".
struct Activity {
  std::optional<reports::NodeLoad> load{};
  std::vector<reports::ProcessLoad> processes{};
  std::vector<FileLoad> files{};
  std::vector<Moves> moving{};
  std::vector<std::uint64_t> changed{};  ///< the numbers of all that moved and was changed here
};
JSON_KEYS(Activity, load, processes, files, moving, changed)

struct Wait {
  LockKey lock{};
  std::uint64_t for_ms = 0;
};
JSON_KEYS(Wait, lock, for_ms)

/// The reply to "waits".
struct Waits {
  std::vector<Wait> waits{};
  std::uint64_t left_out = 0;
  bool local_locks = false;
};
JSON_KEYS(Waits, waits, left_out, local_locks)

struct Holder {
  Flat<reports::Hold> hold{};
  std::uint32_t slot = 0;
  bool operator==(const Holder&) const = default;
};
JSON_KEYS(Holder, hold, slot)

struct Lock {
  std::vector<Holder> holders{};
  std::uint64_t more_holders = 0;
  std::vector<Holder> elsewhere{};
  Nullable<std::uint32_t> master{};
  std::string path{};
};
JSON_KEYS(Lock, holders, more_holders, elsewhere, master, path)

struct Waiter {
  Flat<reports::Waiter> waiter{};
  LockKey lock{};
  std::vector<std::uint32_t> ancestors{};
  std::string path{};
};
JSON_KEYS(Waiter, waiter, lock, ancestors, path)

/// The reply to "holders".
struct Holders {
  std::vector<Lock> locks{};  ///< in the order of Question::wanted
  std::vector<Waiter> waiters{};
  std::string trouble{};
};
JSON_KEYS(Holders, locks, waiters, trouble)

/// The reply to "deleted".
struct Deleted {
  std::vector<std::uint64_t> inodes{};
  std::uint64_t left_out = 0;
};
JSON_KEYS(Deleted, inodes, left_out)

/// The reply to "sizes".
struct Sizes {
  std::vector<std::pair<std::uint64_t, std::uint64_t>> sizes{};  ///< inode and bytes
  std::vector<std::uint64_t> linked{};
};
JSON_KEYS(Sizes, sizes, linked)

struct UsedFile {
  Flat<reports::FileUse> use{};
  std::uint64_t inode = 0;
  std::string path{};
};
JSON_KEYS(UsedFile, use, inode, path)

/// The reply to "users".
struct Users {
  std::vector<UsedFile> files{};
};
JSON_KEYS(Users, files)

/// The statfs counters are signed, and those of a damaged volume may be anything, so they add up modulo 2^64.
struct Blocks {
  std::uint64_t total = 0;
  std::uint64_t free = 0;
};
JSON_KEYS(Blocks, total, free)

/// A node's own figures, which come back with the sum that includes them.
struct SpaceMark {
  std::uint64_t total = 0;
  std::uint64_t free = 0;
  std::uint64_t freed = 0;
};
JSON_KEYS(SpaceMark, total, free, freed)

/// The reply to "space".
struct Space {
  Blocks master{};
  bool current = false;  ///< whether `master` is
  Blocks local{};
  SpaceMark mark{};
};
JSON_KEYS(Space, master, current, local, mark)

struct SpaceSum {
  Flat<Blocks> blocks{};
  std::map<std::string, SpaceMark> marks{};  ///< by slot
};
JSON_KEYS(SpaceSum, blocks, marks)

/// The fields that the event "contention" adds.
struct Contention {
  std::string path{};
  std::uint64_t number = 0;
  std::string cause{};
};
JSON_KEYS(Contention, path, number, cause)

struct News {
  std::string about{};  ///< "space" or "contention"
  std::optional<Flat<SpaceSum>> space{};
  std::optional<nlohmann::json> event{};
};
JSON_KEYS(News, about, space, event)

}  // namespace corral::peers
