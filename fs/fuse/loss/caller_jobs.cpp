#include "fs/fuse/loss/caller_jobs.h"

#include "fs/fuse/kernel/caller_process.h"

namespace corral {

namespace {
/// The kernel allocates thread IDs cyclically, so it reuses one only after pid_max others.
constexpr Duration kCacheLifetime = std::chrono::milliseconds(500);
}  // namespace

JobId CallerJobs::of(std::uint32_t thread, bool is_waiting, Time now) {
  if (thread == 0) return 0;
  if (now >= expires_) {
    by_thread_.clear();
    expires_ = now + kCacheLifetime;
  }
  JobId& job = by_thread_[thread];
  if (writers_.jobs().find(job) != nullptr) return job;
  const std::optional<ProcessIdentity> caller = identify_process(thread);
  job = caller ? writers_.jobs().renew(*caller, ticks_since_boot()) : 0;
  if (caller && job == 0)
    job = writers_.add_job(find_job(*caller, is_waiting, std::bind_front(&CgroupReader::read, &cgroups_)));
  return job;
}

}  // namespace corral
