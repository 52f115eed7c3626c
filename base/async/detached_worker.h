/// A thread for calls that may never return, such as a write to a stalled log daemon. Unlike with HelperThreads, nobody
/// joins it, so a call must own all that it touches.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>

#include "base/clock.h"

namespace corral {

/// Thread-safe.
class DetachedWorker {
 public:
  DetachedWorker();
  /// The thread ends after the calls that were posted.
  ~DetachedWorker();
  DetachedWorker(const DetachedWorker&) = delete;
  DetachedWorker& operator=(const DetachedWorker&) = delete;

  /// Calls run in order. The first one starts the thread.
  void post(std::function<void()> call);
  /// The calls that have not returned.
  std::size_t pending() const;
  /// Blocks until there are none. Returns false after `limit`. If the system has refused the thread, the caller runs
  /// them itself, without a limit.
  bool drain(Duration limit) const;

 private:
  struct Shared;
  std::shared_ptr<Shared> shared_;
};

}  // namespace corral
