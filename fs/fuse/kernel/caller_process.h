/// Finds the process behind a request's thread in /proc. Times are in clock ticks since the boot, as /proc has them.
#pragma once

#include <cstdint>
#include <optional>

namespace corral {

std::uint64_t ticks_since_boot();
/// A field of process_stat(), or 0. Like the next two, this waits for an exec(2) of the process.
std::uint64_t number_in_stat_of(std::uint32_t process, std::size_t field);
bool is_forked_without_exec(std::uint32_t process);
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
