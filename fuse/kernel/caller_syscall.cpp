#include "fuse/kernel/caller_syscall.h"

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

std::optional<std::uint32_t> read_memory(std::uint32_t thread, std::uint64_t address) {
  std::uint32_t value = 0;
  const iovec here{&value, sizeof(value)};
  const iovec there{std::bit_cast<void*>(address), sizeof(value)};
  const ssize_t length = process_vm_readv(static_cast<pid_t>(thread), &here, 1, &there, 1, 0);
  return length == static_cast<ssize_t>(sizeof(value)) ? std::optional(value) : std::nullopt;
}

}  // namespace corral
