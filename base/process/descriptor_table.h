/// A descriptor table of their own for helper threads that may wait in the kernel beyond the death of the process.
///
/// The kernel closes a table when its last thread has exited (put_files_struct() in fs/file.c). One thread in an
/// uninterruptible wait therefore keeps all descriptors of its table open, perhaps even the one whose release would end
/// its wait.
///
/// **Warning:** a descriptor's number is valid only in the table where it was opened. The threads of a separate table
/// must not use or close another thread's descriptor, and must not call EventLoop::post(). They find their descriptors
/// in /proc/thread-self/fd.
#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <vector>

#include "base/async/helper_threads.h"
#include "base/file_descriptor.h"

namespace corral {

/// EventLoop::post() for the threads of a separate table.
class Mailbox {
 public:
  explicit Mailbox(EventLoop& loop);
  /// From any thread. What is still queued when the mailbox is destroyed is dropped unrun.
  void post(std::function<void()> function);
  /// -1 if the system has refused a descriptor.
  int descriptor() const { return watch_ ? bell_.get() : -1; }

 private:
  EventLoop::Drained deliver();

  EventLoop& loop_;
  FileDescriptor bell_;
  std::mutex mutex_;
  std::vector<std::function<void()>> posted_;
  std::unique_ptr<EventLoop::Watch> watch_;
};

class DescriptorTable {
 public:
  /// The table gets copies of the mailbox's descriptor, of `kept`, of memory_shortage_event() and of standard error,
  /// under the same numbers. These must stay open until a thread of the table has run. If the system refuses, the
  /// threads share the process's table.
  DescriptorTable(EventLoop& loop, const Mailbox& mailbox, std::vector<int> kept);

  /// HelperThreads that are given this starter use the table.
  HelperThreads& starter() { return starter_; }
  /// Only for the table's threads.
  bool is_separate() const { return is_separate_; }
  /// Only for the table's threads, once for each kept descriptor: its copy, which they may close.
  FileDescriptor take_copy(int kept) const;

  /// For a daemon that has yet to replace its standard error. The reader of that pipe would wait for the copies.
  static void leave_out_standard_error();

 private:
  bool is_separate_ = false;
  HelperThreads starter_;
};

/// Runs `call` on a thread with a table of its own, as HelperThreads::run() does otherwise.
Task<void> run_with_own_descriptors(EventLoop& loop, std::function<void()> call);

}  // namespace corral
