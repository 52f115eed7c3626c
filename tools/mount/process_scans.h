/// Runs the scans of /proc that a rejoin waits for.
///
/// A scan holds references to other processes' mounts (mounts_open_common() in fs/proc_namespace.c). If a container
/// exits meanwhile, the scanning thread may drop the last one, and then unmounts that filesystem (mntput_no_expire() in
/// fs/namespace.c). A filesystem in an image on this volume would make the thread wait for the rejoin. So a slow scan
/// is repeated on another thread, and the first result counts.
#pragma once

#include <chrono>
#include <functional>
#include <memory>

#include "base/helper_threads.h"
#include "base/sync.h"

namespace corral {

class ProcessScans {
 public:
  explicit ProcessScans(EventLoop& loop) : loop_(loop), threads_(loop, kMostThreads) {}

  /// `scan` must change nothing and own all that it touches, because copies of it may outlast this call.
  template <typename Found>
  Task<Found> run(std::function<Found()> scan) {
    struct First {
      explicit First(Executor& executor) : ended(executor) {}
      Event ended;
      Found found;
    };
    const auto first = std::make_shared<First>(loop_.executor());
    for (Duration patience = kFirstPatience; !first->ended.is_set(); patience *= 2) {
      threads_.start([&loop = loop_, scan, first = first]() mutable {
        loop.post([found = scan(), first = std::move(first)] {
          if (first->ended.is_set()) return;
          first->found = found;
          first->ended.set();
        });
      });
      static_cast<void>(co_await first->ended.wait_until(loop_.executor().now() + patience));
    }
    co_return std::move(first->found);
  }

 private:
  /// Each container that exits can keep one thread until the rejoin.
  static constexpr std::size_t kMostThreads = 256;
  /// For speed only.
  static constexpr Duration kFirstPatience = std::chrono::seconds(2);

  EventLoop& loop_;
  HelperThreads threads_;
};

}  // namespace corral
