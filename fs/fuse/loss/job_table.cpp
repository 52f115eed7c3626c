#include "fs/fuse/loss/job_table.h"

#include <algorithm>

#include "base/check.h"

namespace corral {

namespace {
constexpr unsigned kPidBits = 22;  // PID_MAX_LIMIT
constexpr std::uint64_t kBackgroundFlag = 1;
constexpr std::uint64_t kFailedFlag = 2;

std::uint32_t narrow(std::uint64_t word) {
  return static_cast<std::uint32_t>(word);
}
}  // namespace

void JobTable::restore() {
  record_.read(LossRecord::Kind::job, [this](LossRecord::Key key, const LossRecord::Value& value) {
    jobs_[key.first] = {std::vector<Job::Member>(value[0]), narrow(value[1]), value[2], narrow(value[3]),
                        narrow(value[4])};
  });
  record_.read(LossRecord::Kind::job_member, [this](LossRecord::Key key, const LossRecord::Value& value) {
    if (const auto job = jobs_.find(key.first); job != jobs_.end())
      job->second.members.at(key.second) = {narrow(value[0]),
                                            narrow(value[1]),
                                            narrow(value[2]),
                                            (value[3] & kBackgroundFlag) != 0,
                                            value[4],
                                            value[5] != 0,
                                            (value[3] & kFailedFlag) != 0};
  });
  for (const auto& [id, job] : jobs_)
    latest_[job.members.front().process] = id;
}

void JobTable::store(JobId id, std::size_t index, const Job::Member& member) {
  record_.put({LossRecord::Kind::job_member, id, index},
              {member.process, member.group, member.session,
               (member.is_background ? kBackgroundFlag : 0) | (member.has_failed ? kFailedFlag : 0), member.seen_at,
               member.has_job_control ? 1U : 0U});
}

/// The job's own record comes last, so a successor finds all of its members.
JobId JobTable::add(Job job) {
  CHECK_INVARIANT(!job.members.empty());
  const Job::Member& caller = job.members.front();
  JobId id = caller.seen_at << kPidBits | caller.process;
  while (id == 0 || jobs_.contains(id))
    ++id;
  for (std::size_t index = 0; index < job.members.size(); ++index)
    store(id, index, job.members[index]);
  record_.put({LossRecord::Kind::job, id}, {job.members.size(), job.uid, job.cgroup, job.outer_group, job.parent});
  latest_[caller.process] = id;
  jobs_.emplace(id, std::move(job));
  return id;
}

/// The PID may belong to a later child of the same parent by now.
JobId JobTable::change_caller(const ProcessIdentity& caller, const auto& change) {
  const auto latest = latest_.find(caller.process);
  if (latest == latest_.end()) return 0;
  Job& job = jobs_.at(latest->second);
  if (!job.describes(caller)) return 0;
  change(job.members.front());
  store(latest->second, 0, job.members.front());
  return latest->second;
}

JobId JobTable::renew(const ProcessIdentity& caller, std::uint64_t now) {
  return change_caller(caller, [now](Job::Member& member) { member.seen_at = now; });
}

void JobTable::note_killed(const ProcessIdentity& caller) {
  change_caller(caller, [](Job::Member& member) { member.has_failed = true; });
}

const Job* JobTable::find(JobId id) const {
  const auto found = jobs_.find(id);
  return found != jobs_.end() ? &found->second : nullptr;
}

void JobTable::keep_only(const std::set<JobId>& used) {
  std::erase_if(latest_, [&used](const auto& latest) { return !used.contains(latest.second); });
  std::erase_if(jobs_, [&](const auto& job) {
    if (used.contains(job.first)) return false;
    record_.erase({LossRecord::Kind::job, job.first});
    for (std::size_t index = 0; index < job.second.members.size(); ++index)
      record_.erase({LossRecord::Kind::job_member, job.first, index});
    return true;
  });
}

}  // namespace corral
