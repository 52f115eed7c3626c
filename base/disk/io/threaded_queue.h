/// The base of I/O queues whose requests complete on other threads. It passes the completions back to the event loop.
#pragma once

#include <mutex>
#include <span>
#include <vector>

#include "base/disk/io/io_queue.h"

namespace corral {

class ThreadedQueue : public IoQueue {
 public:
  bool runs_completion_hooks() const override { return true; }

 protected:
  struct Completion {
    std::uint32_t slot;
    int result;
  };

  ThreadedQueue(EventLoop& loop, unsigned depth) : IoQueue(loop, depth), loop_(loop) {}

  /// May be called on any thread. Runs the requests' completion hooks first.
  void hand_back(std::span<const Completion> completions);
  bool end_turn() override;

 private:
  EventLoop& loop_;
  std::mutex mutex_;
  std::vector<Completion> completed_;
  std::vector<Completion> taken_;  ///< used only by the event loop thread
};

}  // namespace corral
