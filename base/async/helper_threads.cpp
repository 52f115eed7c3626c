#include "base/async/helper_threads.h"

#include <atomic>
#include <csignal>
#include <memory>
#include <utility>

#include <pthread.h>
#include <unistd.h>

#include "base/async/cpu_affinity.h"
#include "base/async/sync.h"
#include "base/fatal_signals.h"
#include "base/refusals.h"

namespace corral {

namespace {
void* run_helper_thread(void* argument) {
  const SignalStack for_crashes;
  const std::unique_ptr<std::function<void()>> work(static_cast<std::function<void()>*>(argument));
  (*work)();
  return nullptr;
}
}  // namespace

bool start_helper_thread(std::function<void()> work, std::size_t stack_bytes) {
  unpin_thread();
  auto owned = std::make_unique<std::function<void()>>(std::move(work));
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
  // Sanitized frames are many times larger. A size below the platform's minimum is refused, and the default stays.
  if (!CORRAL_SANITIZED) pthread_attr_setstacksize(&attributes, stack_bytes + sizeof(SignalStack));
  sigset_t blocked;
  sigset_t before;
  sigfillset(&blocked);
  for (const int signal : kFaultSignals)
    sigdelset(&blocked, signal);
  pthread_sigmask(SIG_SETMASK, &blocked, &before);
  pthread_t thread{};
  std::function<void()>* const passed = owned.release();
  const int error = pthread_create(&thread, &attributes, run_helper_thread, passed);
  if (error != 0) owned.reset(passed);
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
  pthread_attr_destroy(&attributes);
  if (error == 0) return true;
  ++refusals.tasks;
  errno = error;
  return false;
}

thread_local HelperThreads::Pool* HelperThreads::own_pool_ = nullptr;

struct HelperThreads::Pool : std::enable_shared_from_this<Pool> {
  explicit Pool(Limits the_limits) : limits(the_limits) {}

  void work() {
    own_pool_ = this;
    std::unique_lock lock(mutex);
    const auto is_wanted = [this] { return closing || !calls.empty(); };
    for (;;) {
      if (threads <= limits.kept_threads)
        wake.wait(lock, is_wanted);
      else if (!wake.wait_for(lock, limits.longest_idle, is_wanted) && threads <= limits.kept_threads)
        continue;
      if (calls.empty()) break;
      std::function<void()> call = std::move(calls.front());
      calls.pop_front();
      --idle;
      lock.unlock();
      call();
      call = nullptr;
      lock.lock();
      ++idle;
    }
    --idle;
    if (--threads == unjoined) exited.notify_all();
  }

  /// The caller holds the mutex.
  bool has_enough_threads() const { return idle >= calls.size() || threads == limits.most_threads; }

  /// Returns false if calls are left without a thread.
  bool start_threads(std::size_t most_at_once) {
    for (std::size_t started = 0;; ++started) {
      const std::lock_guard lock(mutex);
      if (has_enough_threads()) return true;
      if (started == most_at_once ||
          !start_helper_thread([pool = shared_from_this()] { pool->work(); }, limits.stack_bytes))
        return false;
      ++threads;
      ++idle;
    }
  }

  const Limits limits;
  std::mutex mutex;
  std::condition_variable wake;
  std::condition_variable exited;
  std::deque<std::function<void()>> calls;
  std::size_t threads = 0;
  std::size_t idle = 0;      ///< including the threads that have yet to run
  std::size_t unjoined = 0;  ///< the threads in open_unjoined()
  bool closing = false;
  bool is_destroyed = false;
  std::atomic<bool> awaits_starter = false;
};

HelperThreads::HelperThreads(EventLoop& loop, Limits limits, HelperThreads* starter)
    : loop_(loop), starter_(starter), pool_(std::make_shared<Pool>(limits)), retrying_(loop.executor()) {
  CHECK_INVARIANT(limits.most_threads > 0);
}

HelperThreads::~HelperThreads() {
  std::unique_lock lock(pool_->mutex);
  pool_->closing = true;
  pool_->calls.clear();
  pool_->wake.notify_all();
  pool_->exited.wait(lock, [this] { return pool_->threads == pool_->unjoined; });
  pool_->is_destroyed = true;
}

int HelperThreads::open_unjoined(const std::function<int()>& open) {
  CHECK_INVARIANT(own_pool_ != nullptr);
  Pool& pool = *own_pool_;
  std::unique_lock lock(pool.mutex);
  ++pool.unjoined;
  pool.exited.notify_all();
  lock.unlock();
  const int descriptor = open();
  const int error = errno;
  lock.lock();
  --pool.unjoined;
  const bool is_orphaned = pool.is_destroyed;
  lock.unlock();
  if (is_orphaned) {
    close(descriptor);
    for (;;)
      pause();
  }
  errno = error;
  return descriptor;
}

Task<void> HelperThreads::run(std::function<void()> call) {
  CHECK_INVARIANT(starter_ == nullptr);
  auto ended = std::make_shared<Event>(loop_.executor());
  start([this, call = std::move(call), ended]() mutable {
    call();
    call = nullptr;
    loop_.post([ended = std::move(ended)] { ended->set(); });
  });
  co_await ended->wait();
}

void HelperThreads::start(std::function<void()> call) {
  {
    const std::lock_guard lock(pool_->mutex);
    pool_->calls.push_back(std::move(call));
  }
  pool_->wake.notify_one();
  const bool is_retrying = retrying_.running() != 0;
  if (is_retrying && starter_ == nullptr) return;
  if (!start_missing_threads() && !is_retrying) retrying_.spawn(retry_refused_threads());
}

/// Returns false if calls are left without a thread. A batch is small, because the event loop waits for it.
bool HelperThreads::start_missing_threads() {
  constexpr std::size_t kMostAtOnce = 64;
  if (starter_ == nullptr) return pool_->start_threads(kMostAtOnce);
  if (const std::lock_guard lock(pool_->mutex); pool_->has_enough_threads()) return true;
  if (!pool_->awaits_starter.exchange(true))
    starter_->start([pool = pool_] {
      pool->awaits_starter = false;
      pool->start_threads(kMostAtOnce);
    });
  return false;
}

Task<void> HelperThreads::retry_refused_threads() {
  constexpr Duration kBetweenAttempts = std::chrono::milliseconds(20);
  for (bool has_all = false; !has_all; has_all = start_missing_threads())
    co_await loop_.executor().sleep_for(kBetweenAttempts);
}

}  // namespace corral
