#include "base/process/descriptor_table.h"

#include <algorithm>
#include <atomic>

#include <fcntl.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>

#include "base/async/sync.h"
#include "base/memory/memory_reserve.h"
#include "base/thread_sanitizer.h"

namespace corral {

namespace {
std::atomic<bool> tables_have_standard_error = true;

/// ThreadSanitizer knows one table for each process (fdctx in LLVM's tsan_fd.cpp), and would report two files that have
/// the same number as a race. So each table gets numbers of its own: calls that it does not see fill the lower ones.
#if CORRAL_THREAD_SANITIZED
long fill_lowest_number() {
  return syscall(SYS_openat, AT_FDCWD, "/dev/null", O_RDONLY | O_CLOEXEC);
}

void use_distinct_numbers() {
  constexpr long kNumbersOfProcess = 1024;
  constexpr long kNumbersOfTable = 64;
  constexpr long kTables = 32;
  static std::atomic<long> tables = 0;
  const long first = kNumbersOfProcess + kNumbersOfTable * (tables++ % kTables);
  for (long filled = 0; filled >= 0 && filled < first;)
    filled = fill_lowest_number();
}

int with_distinct_number(int copy) {
  const long moved = syscall(SYS_fcntl, copy, F_DUPFD_CLOEXEC, 0);
  syscall(SYS_close, copy);
  fill_lowest_number();
  return static_cast<int>(moved);
}
#else
void use_distinct_numbers() {}
int with_distinct_number(int copy) {
  return copy;
}
#endif

/// Gives the calling thread a table with only these descriptors. CLOSE_RANGE_UNSHARE needs Linux 5.9.
bool separate_table(std::vector<int> kept) {
  const bool has_standard_error = tables_have_standard_error;
  if (has_standard_error) kept.push_back(STDERR_FILENO);
  std::ranges::sort(kept);
  if (close_range(static_cast<unsigned>(kept.back()) + 1, ~0U, CLOSE_RANGE_UNSHARE) != 0) return false;
  int first = 0;
  for (const int descriptor : kept) {
    if (first < descriptor) close_range(static_cast<unsigned>(first), static_cast<unsigned>(descriptor) - 1, 0);
    first = descriptor + 1;
  }
  use_distinct_numbers();
  // The report of a crash must not go to a file that gets this number later.
  if (!has_standard_error) dup2(FileDescriptor(open("/dev/null", O_WRONLY | O_CLOEXEC)).get(), STDERR_FILENO);
  return true;
}
}  // namespace

Mailbox::Mailbox(EventLoop& loop) : loop_(loop), bell_(eventfd(0, EFD_CLOEXEC)) {
  if (!bell_) return;
  if (auto watch = loop.watch_readable(bell_.get(), [this] { return deliver(); })) watch_ = *std::move(watch);
}

void Mailbox::post(std::function<void()> function) {
  if (!watch_) return loop_.post(std::move(function));
  std::unique_lock lock(mutex_);
  posted_.push_back(std::move(function));
  const bool is_first = posted_.size() == 1;
  lock.unlock();
  if (is_first) eventfd_write(bell_.get(), 1);
}

EventLoop::Drained Mailbox::deliver() {
  eventfd_t rings = 0;
  eventfd_read(bell_.get(), &rings);
  std::unique_lock lock(mutex_);
  const std::vector<std::function<void()>> functions = std::exchange(posted_, {});
  lock.unlock();
  for (const std::function<void()>& function : functions)
    function();
  return EventLoop::Drained::all;
}

DescriptorTable::DescriptorTable(EventLoop& loop, const Mailbox& mailbox, std::vector<int> kept)
    : starter_(loop, {.stack_bytes = std::size_t{48} << 10}) {
  if (mailbox.descriptor() < 0) return;
  kept.push_back(mailbox.descriptor());
  // Any allocation may signal it.
  if (memory_shortage_event() >= 0) kept.push_back(memory_shortage_event());
  starter_.start([this, kept = std::move(kept)] { is_separate_ = separate_table(kept); });
}

FileDescriptor DescriptorTable::take_copy(int kept) const {
  return FileDescriptor(is_separate_ ? with_distinct_number(kept) : fcntl(kept, F_DUPFD_CLOEXEC, 0));
}

void DescriptorTable::leave_out_standard_error() {
  tables_have_standard_error = false;
}

Task<void> run_with_own_descriptors(EventLoop& loop, std::function<void()> call) {
  Event ended(loop.executor());
  Mailbox mailbox(loop);
  DescriptorTable table(loop, mailbox, {});
  HelperThreads thread(loop, {}, &table.starter());
  thread.start([&] {
    call();
    mailbox.post([&ended] { ended.set(); });
  });
  co_await ended.wait();
}

}  // namespace corral
