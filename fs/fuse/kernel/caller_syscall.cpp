#include "fs/fuse/kernel/caller_syscall.h"

#include <algorithm>
#include <array>
#include <bit>
#include <fstream>
#include <ranges>
#include <sstream>
#include <string>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/first_line.h"
#include "base/process/process_state.h"

namespace corral {

namespace {
struct Syscall {
  long number = 0;
  std::array<unsigned long, 6> arguments{};
};

/// Returns nullopt if the thread is not blocked in a system call.
std::optional<Syscall> parse(std::string_view line) {
  std::istringstream words{std::string(line)};
  Syscall call;
  words >> call.number >> std::hex;
  for (unsigned long& argument : call.arguments)
    words >> argument;
  return words.fail() ? std::nullopt : std::optional(call);
}

std::string line_of(std::uint32_t thread) {
  return first_line(fmt::format("/proc/{}/syscall", thread));
}

bool copy_from(std::uint32_t thread, std::uint64_t address, std::span<std::byte> bytes) {
  const iovec here{bytes.data(), bytes.size()};
  const iovec there{std::bit_cast<void*>(address), bytes.size()};
  return process_vm_readv(static_cast<pid_t>(thread), &here, 1, &there, 1, 0) == std::ssize(bytes);
}

/// The end of the status, from the counts of context switches on. Empty unless the state is S, T or t.
std::optional<std::string> interruptible_sleep(std::uint32_t thread) {
  const std::string status = process_status(std::to_string(thread));
  const std::size_t switches = status.find("\nvoluntary_ctxt_switches:");
  const bool sleeps =
      status.contains("\nState:\tS") || status.contains("\nState:\tT") || status.contains("\nState:\tt");
  return sleeps && switches != std::string::npos ? std::optional(status.substr(switches)) : std::nullopt;
}
}  // namespace

bool waits_for_open_file_lock(std::uint32_t thread) {
  return is_wait_for_open_file_lock(line_of(thread));
}

bool is_wait_for_open_file_lock(std::string_view line) {
  // The call is fcntl(descriptor, command, lock). Its number is not checked, because the thread has a lock request in
  // flight.
  const std::optional<Syscall> call = parse(line);
  return call && call->arguments[1] == F_OFD_SETLKW;
}

/// The state alone would prove nothing: wait_event() sets it once more after the reply has woken the thread. wchan is
/// "0" for a thread on a run queue from Linux 5.16 (get_wchan()), and syscall is "running" in every version
/// (task_current_syscall()). The unchanged counts of context switches show that all files describe the same sleep.
bool sleeps_outside_fuse(std::uint32_t thread) {
  const std::optional<std::string> sleep = interruptible_sleep(thread);
  return sleep && !is_in_exec(thread) &&
         is_wait_outside_fuse(first_line(fmt::format("/proc/{}/wchan", thread)), line_of(thread)) &&
         interruptible_sleep(thread) == sleep;
}

/// Neither file waits for an exec(2). The first field of schedstat is in nanoseconds (proc_pid_schedstat()).
std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t thread) {
  if (!process_status(std::to_string(thread)).contains("\nState:\tR")) return std::nullopt;
  const std::string times = first_line(fmt::format("/proc/{}/schedstat", thread));
  return std::chrono::nanoseconds(std::strtoll(times.c_str(), nullptr, 10));
}

/// READDIRPLUS starts its timeouts between copies to the caller's memory, where a page fault may wait for anything
/// (parse_dirplusfile()).
bool is_wait_outside_fuse(std::string_view function, std::string_view call) {
  if (function.empty() || function == "0" || call == "running") return false;
  if (const std::optional<Syscall> parsed = parse(call); parsed && parsed->number == SYS_getdents64) return false;
  return !function.contains("fuse") && !function.starts_with("request_wait_answer") && !function.contains("userfault");
}

std::optional<std::uint32_t> read_memory(std::uint32_t thread, std::uint64_t address) {
  std::uint32_t value = 0;
  return copy_from(thread, address, std::as_writable_bytes(std::span(&value, 1))) ? std::optional(value) : std::nullopt;
}

bool read_write_source(std::uint32_t thread, std::uint64_t offset, std::uint64_t length, std::uint64_t from,
                       std::span<std::byte> bytes) {
  // The thread goes to sleep just after it has queued the request.
  std::string line = line_of(thread);
  for (int tries = 0; line == "running" && tries < 10'000; ++tries, line = line_of(thread))
    usleep(50);
  const std::optional<Syscall> call = parse(line);
  if (!call || (call->number != SYS_write && call->number != SYS_pwrite64)) return false;
  // The arguments are the descriptor, the buffer, the count and pwrite's offset. The kernel splits a call at page
  // boundaries, so a WRITE that starts elsewhere is the first.
  const std::uint64_t count = call->arguments[2];
  const bool is_first = count == length || offset % static_cast<std::uint64_t>(sysconf(_SC_PAGESIZE)) != 0;
  if (call->number == SYS_write && !is_first) return false;
  const std::uint64_t start = call->number == SYS_write ? offset : call->arguments[3];
  return start <= from && from - start + bytes.size() <= count &&
         copy_from(thread, call->arguments[1] + (from - start), bytes);
}

}  // namespace corral
