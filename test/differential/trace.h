// The last system calls of every process, and the first failure. Both are in shared memory, so that the supervisor can
// notice a call that hangs and can report on processes that no longer run.
#pragma once

#include <atomic>
#include <cerrno>
#include <chrono>
#include <cstdint>
#include <memory>
#include <new>
#include <string>
#include <string_view>

#include <fmt/format.h>
#include <sys/mman.h>

namespace differential {

using Clock = std::chrono::steady_clock;

template <class T>
struct Unmap {
  void operator()(T* object) const { munmap(object, sizeof(T)); }
};
template <class T>
using SharedMemory = std::unique_ptr<T, Unmap<T>>;

/// An object that child processes share. Members without an initializer are zero, and take no memory until used.
template <class T>
SharedMemory<T> share() {
  void* memory = mmap(nullptr, sizeof(T), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (memory == MAP_FAILED) throw std::bad_alloc();
  return SharedMemory<T>(new (memory) T);
}

class Trace {
 public:
  static constexpr size_t kMostProcesses = 24;

  struct Call {
    Clock::rep began, ended;
    int64_t result;
    size_t node;
    char text[120];

    Clock::duration took() const { return Clock::duration(ended - began); }
  };

  /// Makes this process record its calls in `slot`. Of a quiet process a report shows only few calls.
  void enter(size_t slot, std::string_view name, bool quiet);
  /// The node that the following calls of this process go to.
  static void on_node(size_t node);
  /// Says whether the following calls of this process wait for a file lock.
  static void set_awaits_lock(bool awaits);
  static Call& begin();
  static void end(Call& call, int64_t result);
  /// Records a failure, unless one is recorded already.
  void record_failure(size_t slot, std::string_view text);

  bool failed() const { return failure_complete_; }
  /// How long the process has been in its current call.
  Clock::duration waiting(size_t slot) const;
  bool awaits_lock(size_t slot) const { return processes_[slot].awaits_lock; }
  uint64_t calls() const;
  /// The slowest call of a writer that was not a wait for a file lock.
  Call slowest() const;
  std::string report(size_t calls_shown) const;

 private:
  static constexpr size_t kKept = 512;
  struct Process {
    char name[24];
    bool quiet;
    std::atomic<bool> awaits_lock;
    std::atomic<uint64_t> count;
    std::atomic<Clock::rep> in_call_since;
    Call calls[kKept], slowest;
  };

  Process processes_[kMostProcesses];
  std::atomic<bool> failure_claimed_, failure_complete_;
  size_t failed_slot_;
  Clock::rep failed_at_;
  char failure_[8192];
};

/// Records the failure and ends this process.
[[noreturn]] void fail_with(std::string_view text);

template <class... Arguments>
[[noreturn]] void fail(fmt::format_string<Arguments...> format, Arguments&&... arguments) {
  fail_with(fmt::format(format, std::forward<Arguments>(arguments)...));
}

std::string describe_result(int64_t result);

/// Fails the process if the result is a negated errno.
void expect_success(int64_t result);

/// Makes a system call and records it. Returns its result, or the negated errno.
template <class Function, class... Arguments>
int64_t attempt(Function function, fmt::format_string<Arguments...> format, Arguments&&... arguments) {
  Trace::Call& record = Trace::begin();
  *fmt::format_to_n(record.text, sizeof record.text - 1, format, std::forward<Arguments>(arguments)...).out = '\0';
  int64_t result = function();
  if (result == -1) result = -errno;
  Trace::end(record, result);
  return result;
}

/// The same for a call that must succeed.
template <class Function, class... Arguments>
uint64_t call(Function function, fmt::format_string<Arguments...> format, Arguments&&... arguments) {
  const int64_t result = attempt(function, format, std::forward<Arguments>(arguments)...);
  expect_success(result);
  return result;
}

}  // namespace differential
