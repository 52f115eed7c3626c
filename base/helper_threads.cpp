#include "base/helper_threads.h"

#include <csignal>
#include <memory>
#include <utility>

#include "base/cpu_affinity.h"
#include "base/sync.h"

namespace corral {

std::thread start_helper_thread(std::function<void()> work) {
  unpin_thread();
  sigset_t all;
  sigset_t before;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  std::thread thread(std::move(work));
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
  return thread;
}

HelperThreads::HelperThreads(EventLoop& loop, std::size_t most_threads) : loop_(loop), most_threads_(most_threads) {
  CHECK_INVARIANT(most_threads > 0);
}

HelperThreads::~HelperThreads() {
  {
    std::lock_guard lock(mutex_);
    closing_ = true;
    calls_.clear();
  }
  wake_.notify_all();
  for (std::thread& thread : threads_)
    thread.join();
}

Task<void> HelperThreads::run(std::function<void()> call) {
  auto ended = std::make_shared<Event>(loop_.executor());
  start([this, call = std::move(call), ended]() mutable {
    call();
    call = nullptr;
    loop_.post([ended = std::move(ended)] { ended->set(); });
  });
  co_await ended->wait();
}

void HelperThreads::start(std::function<void()> call) {
  std::lock_guard lock(mutex_);
  calls_.push_back(std::move(call));
  if (idle_ >= calls_.size() || threads_.size() == most_threads_) {
    wake_.notify_one();
    return;
  }
  threads_.push_back(start_helper_thread([this] { work(); }));
}

void HelperThreads::work() {
  std::unique_lock lock(mutex_);
  for (;;) {
    ++idle_;
    wake_.wait(lock, [this] { return closing_ || !calls_.empty(); });
    --idle_;
    if (closing_) return;
    std::function<void()> call = std::move(calls_.front());
    calls_.pop_front();
    lock.unlock();
    call();
    call = nullptr;
    lock.lock();
  }
}

}  // namespace corral
