#include "base/disk/io/threaded_queue.h"

#include <utility>

namespace corral {

void ThreadedQueue::hand_back(std::span<const Completion> completions) {
  for (const Completion& completion : completions) {
    const IoRequest& request = request_in(completion.slot);
    if (request.completion_hook != nullptr && std::cmp_equal(completion.result, request.vectors.front().iov_len))
      request.completion_hook->run();
  }
  bool first = false;
  {
    const std::lock_guard lock(mutex_);
    first = completed_.empty();
    completed_.insert(completed_.end(), completions.begin(), completions.end());
  }
  // Wakes the event loop, which then collects all completions.
  if (first) loop_.post([] {});
}

bool ThreadedQueue::end_turn() {
  if (in_flight() == 0) return false;
  {
    const std::lock_guard lock(mutex_);
    taken_.swap(completed_);
  }
  for (const Completion& completion : taken_)
    complete(completion.slot, completion.result);
  taken_.clear();
  return false;
}

}  // namespace corral
