// The calls of a round and their replies, as plain data. They are stored in shared memory, so that the record of a
// call outlives the process that was killed in it.
#pragma once

#include <optional>
#include <span>
#include <string>

#include "test/differential/choices.h"

namespace differential::late {

// clang-format off
enum class Action : uint8_t {
  open, open_source, close, exit, write, aio, uring, store, copy, allocate, punch, zero_range, ftruncate, truncate,
  unlink, rename, link, symlink, mkdir, rmdir, chmod, utimens, xattr, capability, fsync, read, readahead, stat,
  lock, unlock, keep_syncing, keep_rewriting, keep_reading, count
};
constexpr size_t kActions = static_cast<size_t>(Action::count);
constexpr std::array<std::string_view, kActions> kActionNames = {
  "open", "open-source", "close", "exit", "write", "aio", "uring", "store", "copy", "allocate", "punch", "zero-range", "ftruncate", "truncate",
  "unlink", "rename", "link", "symlink", "mkdir", "rmdir", "chmod", "utimens", "xattr", "capability", "fsync", "read", "readahead", "stat",
  "lock", "unlock", "keep-syncing", "keep-rewriting", "keep-reading"
};
// clang-format on

/// Relative to the directory of a round. The last two are sources for copies, whose contents never change.
constexpr std::array<const char*, 6> kPaths = {"a", "b", "c", "sub/d", "../dense", "../sparse"};
constexpr uint8_t kChangingPaths = 4, kDense = 4, kSparse = 5;
constexpr uint64_t kLargestFile = 3 << 20;
/// Every byte that a call writes is the number of that call in its round. The sources have bytes above those.
constexpr size_t kMostSteps = 240;
constexpr uint8_t source_byte(uint8_t path) {
  return 250 + path;
}
/// utimens sets times below this, so they cannot be mistaken for the time of a change.
constexpr int64_t kLatestSetTime = 1'000'000;
constexpr const char* kUserAttribute = "user.late";
constexpr const char* kCapabilityAttribute = "security.capability";

enum class LockType : uint8_t { flock, fcntl, ofd };

struct Request {
  Action action;
  /// Which process makes the call, through which mount, and as which user. User 0 is root.
  uint8_t job, node, user;
  uint8_t number, path, new_path;
  /// Of open(2), fallocate(2) or renameat2(2). For a write, those of its descriptor.
  int flags;
  mode_t mode;
  /// AIO and io_uring make `parts` adjacent requests of this length.
  uint64_t offset, length, source_offset, parts;
  /// The process exits as soon as it has submitted them.
  bool abandons;
  LockType lock_type;
  bool exclusive, waits;
};

/// Equal bytes, from the end of the previous run.
struct ByteRun {
  uint64_t end;
  uint8_t byte;

  bool operator==(const ByteRun&) const = default;
};

struct Response {
  /// A count, 0, or a negated errno.
  int64_t result;
  /// The EOF that the call has seen: where an append landed, or the size from stat.
  uint64_t eof;
  uint64_t inode;
  /// The beginning of what a read returned.
  std::array<ByteRun, 32> runs;
  size_t run_count;
};

struct Record {
  Request request;
  Response response;
  bool returned;
  /// The signal that was sent during the call, or 0.
  int signal;
  /// In seconds since the start of the run. A call that never returned ends at waitpid(2).
  double began, ended;
};

bool is_asynchronous(Action action);
/// Whether a part of the call's range can take effect without the rest.
bool has_range(Action action);
bool changes_contents(const Request& request);
/// Whether the call may have changed something although it has not reported success.
bool is_in_doubt(const Record& record);
constexpr uid_t id_of(uint8_t user) {
  return user == 0 ? 0 : 2000 + user;
}

/// Adds the bytes at `offset`, which is where the last run ends.
void append_runs(std::vector<ByteRun>& runs, uint64_t offset, std::span<const uint8_t> bytes);
/// The first offset at which the bytes differ, or at which only one list ends. Both begin at `offset`.
std::optional<uint64_t> first_difference(std::span<const ByteRun> one, std::span<const ByteRun> other, uint64_t offset);

/// Shows a few runs around the offset `near`.
std::string describe_runs(std::span<const ByteRun> runs, uint64_t near);
std::string describe_outcome(int64_t result);
std::string describe(const Record& record);

}  // namespace differential::late
