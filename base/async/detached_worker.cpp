#include "base/async/detached_worker.h"

#include <condition_variable>
#include <deque>
#include <mutex>
#include <thread>
#include <utility>

#include "base/async/helper_threads.h"

namespace corral {

struct DetachedWorker::Shared {
  void work() {
    std::unique_lock lock(mutex);
    for (;;) {
      changed.wait(lock, [this] { return is_abandoned || !calls.empty(); });
      if (calls.empty()) return;
      run_first(lock);
    }
  }

  void run_first(std::unique_lock<std::mutex>& lock) {
    std::function<void()> call = std::move(calls.front());
    lock.unlock();
    call();
    call = nullptr;
    lock.lock();
    calls.pop_front();
    changed.notify_all();
  }

  std::mutex mutex;
  std::condition_variable changed;
  std::deque<std::function<void()>> calls;  ///< the first one is running
  bool has_thread = false;
  bool is_abandoned = false;
};

DetachedWorker::DetachedWorker() : shared_(std::make_shared<Shared>()) {}

DetachedWorker::~DetachedWorker() {
  const std::lock_guard lock(shared_->mutex);
  shared_->is_abandoned = true;
  shared_->changed.notify_all();
}

void DetachedWorker::post(std::function<void()> call) {
  const std::lock_guard lock(shared_->mutex);
  shared_->calls.push_back(std::move(call));
  shared_->changed.notify_all();
  // If the system refuses the thread, the next call tries again.
  if (!shared_->has_thread) shared_->has_thread = start_helper_thread([shared = shared_] { shared->work(); });
}

std::size_t DetachedWorker::pending() const {
  const std::lock_guard lock(shared_->mutex);
  return shared_->calls.size();
}

bool DetachedWorker::drain(Duration limit) const {
  std::unique_lock lock(shared_->mutex);
  if (!std::exchange(shared_->has_thread, true)) {
    while (!shared_->calls.empty())
      shared_->run_first(lock);
    shared_->has_thread = false;
  }
  return shared_->changed.wait_for(lock, limit, [this] { return shared_->calls.empty(); });
}

}  // namespace corral
