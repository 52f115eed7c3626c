/// Finds the job of a request's thread, and records it (lost_writers.h).
#pragma once

#include <cstdint>
#include <unordered_map>

#include "base/clock.h"
#include "fs/fuse/loss/cgroup_reader.h"
#include "fs/fuse/loss/lost_writers.h"

namespace corral {

/// A lookup reads several files in /proc, so a thread's job is cached.
class CallerJobs {
 public:
  explicit CallerJobs(LostWriters& writers) : writers_(writers) {}
  /// 0 if the thread has exited, or is outside this PID namespace. See find_job() for `is_waiting`.
  JobId of(std::uint32_t thread, bool is_waiting, Time now);

 private:
  LostWriters& writers_;
  CgroupReader cgroups_;
  std::unordered_map<std::uint32_t, JobId> by_thread_;
  Time expires_{};
};

}  // namespace corral
