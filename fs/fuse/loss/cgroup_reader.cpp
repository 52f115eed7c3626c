#include "fs/fuse/loss/cgroup_reader.h"

#include <chrono>
#include <condition_variable>
#include <mutex>

#include "base/async/helper_threads.h"
#include "fs/fuse/kernel/caller_job.h"

namespace corral {

namespace {
constexpr std::chrono::milliseconds kLongestWait{200};
}  // namespace

struct CgroupReader::Shared {
  void serve() {
    std::unique_lock lock(mutex);
    for (;;) {
      changed.wait(lock, [this] { return is_reading || is_ending; });
      if (is_ending) return;
      lock.unlock();
      cgroups = cgroups_of_processes(processes);
      lock.lock();
      is_reading = false;
      changed.notify_all();
    }
  }

  std::mutex mutex;
  std::condition_variable changed;
  bool is_ending = false;
  bool is_reading = false;  ///< the thread owns both vectors
  std::vector<std::uint32_t> processes;
  std::vector<std::uint64_t> cgroups;
};

CgroupReader::~CgroupReader() {
  if (!shared_) return;
  const std::lock_guard lock(shared_->mutex);
  shared_->is_ending = true;
  shared_->changed.notify_all();
}

std::vector<std::uint64_t> CgroupReader::read(const std::vector<std::uint32_t>& processes) {
  std::vector<std::uint64_t> unknown(processes.size());
  if (!shared_) {
    const auto shared = std::make_shared<Shared>();
    if (!start_helper_thread([shared] { shared->serve(); })) return unknown;
    shared_ = shared;
  }
  std::unique_lock lock(shared_->mutex);
  if (shared_->is_reading) return unknown;
  shared_->processes = processes;
  shared_->is_reading = true;
  shared_->changed.notify_all();
  if (!shared_->changed.wait_for(lock, kLongestWait, [this] { return !shared_->is_reading; })) return unknown;
  return std::move(shared_->cgroups);
}

}  // namespace corral
