/// Finds the process behind a request's thread in /proc. Times are in clock ticks since the boot, as /proc has them.
#pragma once

#include <cstdint>
#include <optional>

namespace corral {

struct CallerProcess {
  std::uint32_t process = 0;  ///< 0 if it is outside this PID namespace
  /// The parent, if the process is a worker that it has forked without exec(2), such as a PostgreSQL backend; else 0.
  std::uint32_t main_process = 0;
  /// A process with one of these PIDs that has started later is another one.
  std::uint64_t seen_at = 0;
};

/// `is_waiting` is false for a request that may be asynchronous.
CallerProcess find_caller_process(std::uint32_t thread, bool is_waiting);
/// Empty if the process has exited, even if its parent has not reaped it yet.
std::optional<std::uint64_t> start_of_process(std::uint32_t process);

struct SyncCaller {
  /// The kernel also sends SYNCFS for sync(2) and remounts, which discard its error (fs/sync.c).
  bool sees_error = true;
  std::uint32_t process = 0;
  std::uint64_t started = 0;
  std::uint64_t now = 0;
};
/// Empty if the thread has not gone to sleep yet, so that its system call cannot be read.
std::optional<SyncCaller> find_sync_caller(std::uint32_t thread);

}  // namespace corral
