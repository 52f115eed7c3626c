#include "fs/fuse/kernel/caller_syscall.h"

#include <algorithm>
#include <array>
#include <bit>
#include <sstream>
#include <string>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/first_line.h"
#include "base/process_state.h"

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

/// The thread's state would prove nothing: wait_event() sets it once more after the reply has woken the thread.
bool sleeps_outside_filesystems(std::uint32_t thread) {
  return !is_in_exec(thread) && is_wait_outside_filesystems(first_line(fmt::format("/proc/{}/wchan", thread)));
}

/// Neither file waits for an exec(2). The first field of schedstat is in nanoseconds (proc_pid_schedstat()).
std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t thread) {
  if (!process_status(std::to_string(thread)).contains("\nState:\tR")) return std::nullopt;
  const std::string times = first_line(fmt::format("/proc/{}/schedstat", thread));
  return std::chrono::nanoseconds(std::strtoll(times.c_str(), nullptr, 10));
}

bool is_wait_outside_filesystems(std::string_view function) {
  static constexpr auto kWaits = std::to_array<std::string_view>({"anon_pipe_read",
                                                                  "anon_pipe_write",
                                                                  "core_sys_select",
                                                                  "do_epoll_wait",
                                                                  "do_nanosleep",
                                                                  "do_poll",
                                                                  "do_select",
                                                                  "do_signal_stop",
                                                                  "do_sigtimedwait",
                                                                  "do_sys_poll",
                                                                  "do_wait",
                                                                  "ep_poll",
                                                                  "futex_do_wait",
                                                                  "futex_wait",
                                                                  "futex_wait_queue",
                                                                  "futex_wait_queue_me",
                                                                  "hrtimer_nanosleep",
                                                                  "inet_csk_accept",
                                                                  "pipe_read",
                                                                  "pipe_write",
                                                                  "poll_schedule_timeout",
                                                                  "sigsuspend",
                                                                  "unix_stream_data_wait",
                                                                  "unix_stream_read_generic",
                                                                  "__do_sys_pause",
                                                                  "__skb_wait_for_more_packets"});
  // The compiler appends suffixes such as ".constprop.0".
  return std::ranges::find(kWaits, function.substr(0, function.find('.'))) != kWaits.end();
}

std::optional<std::uint32_t> read_memory(std::uint32_t thread, std::uint64_t address) {
  std::uint32_t value = 0;
  const iovec here{&value, sizeof(value)};
  const iovec there{std::bit_cast<void*>(address), sizeof(value)};
  const ssize_t length = process_vm_readv(static_cast<pid_t>(thread), &here, 1, &there, 1, 0);
  return length == static_cast<ssize_t>(sizeof(value)) ? std::optional(value) : std::nullopt;
}

}  // namespace corral
