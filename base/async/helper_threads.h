/// Threads for calls that block and that no ring can take (ioctl, FUSE notifications, libraries). They run the call and
/// nothing else: the result goes back to the loop's thread, which alone touches the node's state.
#pragma once

#include <condition_variable>
#include <cstddef>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <thread>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/task.h"

namespace corral {

/// With vm.overcommit_memory=2 a stack counts in full, whether it is used or not.
inline constexpr std::size_t kHelperStackBytes = std::size_t{512} << 10;

/// Starts a detached thread, and returns false with errno set if the system refuses it. The thread may run on any CPU,
/// and leaves all signals but its own faults to the event loop.
[[nodiscard]] bool start_helper_thread(std::function<void()> work, std::size_t stack_bytes = kHelperStackBytes);

class HelperThreads {
 public:
  struct Limits {
    std::size_t most_threads = 1;  ///< so many calls run at a time, and the rest wait in order
    std::size_t kept_threads = 1;  ///< further threads exit when they have been idle for `longest_idle`
    std::size_t stack_bytes = kHelperStackBytes;
    Duration longest_idle = std::chrono::seconds(5);
  };

  /// Threads start when first needed. If the system refuses one, the call waits for a thread that is running, or for a
  /// later attempt. With a `starter`, its thread starts them, so that they share its descriptor table
  /// (descriptor_table.h). They are not for run() then.
  HelperThreads(EventLoop& loop, Limits limits, HelperThreads* starter = nullptr);
  /// All threads are kept.
  HelperThreads(EventLoop& loop, std::size_t most_threads)
      : HelperThreads(loop, {.most_threads = most_threads, .kept_threads = most_threads}) {}
  /// Waits for the calls that run; drops those that wait. No coroutine may wait in run() any more.
  ~HelperThreads();
  HelperThreads(const HelperThreads&) = delete;
  HelperThreads& operator=(const HelperThreads&) = delete;

  /// Runs `call` on a helper thread and returns on the loop's thread when it has ended. The call owns all it touches,
  /// because it goes on where the waiting frame is destroyed.
  Task<void> run(std::function<void()> call);
  /// Runs `call` without waiting for it: it tells of its end by itself, if at all. Only for the loop's thread.
  void start(std::function<void()> call);

  /// For a helper thread's open that another program can delay for ever. Returns the descriptor, or -1 with errno set.
  /// The destructor does not wait for a thread in such an open. If the open returns after that, the thread closes the
  /// descriptor and sleeps until the process exits, because the rest of its call may refer to destroyed objects.
  static int open_unjoined(const std::function<int()>& open);

 private:
  struct Pool;
  static thread_local Pool* own_pool_;
  bool start_missing_threads();
  Task<void> retry_refused_threads();

  EventLoop& loop_;
  HelperThreads* const starter_;
  std::shared_ptr<Pool> pool_;  ///< shared with the threads
  Scope retrying_;
};

}  // namespace corral
