/// The jobs that LostWriters refers to, by number. This class does no I/O.
#pragma once

#include <cstdint>
#include <map>
#include <set>

#include "fs/fuse/kernel/caller_job.h"
#include "fs/fuse/loss/loss_record.h"

namespace corral {

/// Unique on this host until it reboots, so the records of several mounts can be merged. 0 is no job.
using JobId = std::uint64_t;

class JobTable {
 public:
  explicit JobTable(LossRecord& record) : record_(record) {}
  void restore();

  JobId add(Job job);
  /// The latest job of this process if that still describes it, and else 0. `now` is in clock ticks since the boot.
  JobId renew(const ProcessIdentity& caller, std::uint64_t now);
  /// Sets Job::Member::has_failed, if this process has a job.
  void note_killed(const ProcessIdentity& caller);
  const Job* find(JobId id) const;
  std::size_t size() const { return jobs_.size(); }
  void keep_only(const std::set<JobId>& used);

 private:
  JobId change_caller(const ProcessIdentity& caller, const auto& change);
  void store(JobId id, std::size_t index, const Job::Member& member);

  LossRecord& record_;
  std::map<JobId, Job> jobs_;
  std::map<std::uint32_t, JobId> latest_;  ///< by the caller's PID
};

}  // namespace corral
