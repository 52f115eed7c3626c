#include "fs/fuse/loss/lost_writers.h"

#include <algorithm>
#include <ranges>

namespace corral {

namespace {
using Records = std::vector<std::pair<LossRecord::Key, LossRecord::Value>>;

Records records_of(const LossRecord& record, LossRecord::Kind kind) {
  Records all;
  record.read(kind, [&all](LossRecord::Key key, const LossRecord::Value& value) { all.emplace_back(key, value); });
  return all;
}
}  // namespace

LossRecord::Value LostWriters::value_of(JobId job, BlockNo inode) const {
  const Job::Member& caller = jobs_.find(job)->members.front();
  return {caller.process, 0, caller.seen_at, job, inode.value};
}

/// Release 0.4.0 has recorded only the process and the parent of a worker.
JobId LostWriters::job_in(const LossRecord::Value& value) {
  if (jobs_.find(value[3]) != nullptr) return value[3];
  Job job;
  for (const std::uint64_t process : {value[0], value[1]})
    if (process != 0) job.members.push_back({.process = static_cast<std::uint32_t>(process), .seen_at = value[2]});
  return job.members.empty() ? 0 : jobs_.add(std::move(job));
}

void LostWriters::restore() {
  using enum LossRecord::Kind;
  jobs_.restore();
  for (const auto& [key, value] : records_of(record_, writer)) {
    const JobId id = job_in(value);
    add(BlockNo(key.first), id);
    if (key.second != id) record_.erase(key);
  }
  for (const auto& [key, value] : records_of(record_, opener))
    opened(key.first, BlockNo(value[4]), job_in(value));
  for (const auto& [key, value] : records_of(record_, locker))
    locked(key.first, BlockNo(value[4]), key.second, job_in(value));
  for (const auto& [key, value] : records_of(record_, loser))
    if (jobs_.find(key.first) != nullptr) losers_.insert(key.first);
  for (const auto& [key, value] : records_of(record_, awaited))
    awaited_[static_cast<std::uint32_t>(key.first)] = value[0];
}

/// A collection walks all references, so it waits until enough jobs have been added to pay for that.
JobId LostWriters::add_job(Job job) {
  if (jobs_.size() > 2 * jobs_in_use_ + (writers_.size() + openers_.size() + lockers_.size()) / 16 + 256) {
    std::set<JobId> used = losers_;
    for (const auto& [inode, writer] : writers_ | std::views::keys)
      used.insert(writer);
    for (const Use& use : openers_ | std::views::values)
      used.insert(use.job);
    for (const Use& use : lockers_ | std::views::values)
      used.insert(use.job);
    jobs_.keep_only(used);
    jobs_in_use_ = jobs_.size();
  }
  return jobs_.add(std::move(job));
}

void LostWriters::add(BlockNo inode, JobId job) {
  if (job != 0 && writers_.insert_or_assign({inode, job}, ++changes_).second)
    record_.put({LossRecord::Kind::writer, inode.value, job}, value_of(job, inode));
}

void LostWriters::drop_between(Writers::iterator first, Writers::iterator end, std::uint64_t mark) {
  while (first != end) {
    const auto writer = first++;
    if (writer->second > mark) continue;
    record_.erase({LossRecord::Kind::writer, writer->first.first.value, writer->first.second});
    writers_.erase(writer);
  }
}

void LostWriters::drop(BlockNo inode, std::uint64_t mark) {
  drop_between(writers_.lower_bound({inode, 0}), writers_.lower_bound({BlockNo(inode.value + 1), 0}), mark);
}

void LostWriters::drop_all(std::uint64_t mark) {
  drop_between(writers_.begin(), writers_.end(), mark);
}

void LostWriters::opened(std::uint64_t handle, BlockNo inode, JobId opener) {
  if (opener == 0) return;
  openers_[handle] = {inode, opener};
  record_.put({LossRecord::Kind::opener, handle}, value_of(opener, inode));
}

void LostWriters::locked(std::uint64_t handle, BlockNo inode, std::uint64_t owner, JobId locker) {
  if (locker != 0 && std::exchange(lockers_[{handle, owner}], {inode, locker}).job != locker)
    record_.put({LossRecord::Kind::locker, handle, owner}, value_of(locker, inode));
}

void LostWriters::closed(std::uint64_t handle) {
  if (openers_.erase(handle) != 0) record_.erase({LossRecord::Kind::opener, handle});
  for (auto locker = lockers_.lower_bound({handle, 0}); locker != lockers_.end() && locker->first.first == handle;) {
    record_.erase({LossRecord::Kind::locker, handle, locker->first.second});
    locker = lockers_.erase(locker);
  }
}

JobId LostWriters::opener_of(std::uint64_t handle) const {
  const auto found = openers_.find(handle);
  return found != openers_.end() ? found->second.job : 0;
}

std::map<BlockNo, std::set<std::uint32_t>> LostWriters::opening_users(const std::set<BlockNo>& inodes) const {
  std::map<BlockNo, std::set<std::uint32_t>> users;
  for (const Use& use : openers_ | std::views::values)
    if (inodes.contains(use.inode)) users[use.inode].insert(jobs_.find(use.job)->uid);
  return users;
}

std::vector<LostWriters::Locker> LostWriters::lockers() const {
  std::vector<Locker> all;
  all.reserve(lockers_.size());
  for (const auto& [key, use] : lockers_)
    all.push_back({use.inode, key.second, *jobs_.find(use.job)});
  return all;
}

void LostWriters::lose() {
  for (const auto& [inode, job] : writers_ | std::views::keys)
    if (losers_.insert(job).second) record_.put({LossRecord::Kind::loser, job}, {});
  drop_all(changes_);
}

std::vector<Job> LostWriters::losers() const {
  std::vector<Job> all;
  all.reserve(losers_.size());
  for (const JobId job : losers_)
    all.push_back(*jobs_.find(job));
  return all;
}

void LostWriters::forget_losers() {
  for (const JobId job : std::exchange(losers_, {}))
    record_.erase({LossRecord::Kind::loser, job});
}

void LostWriters::await(std::uint32_t process, std::uint64_t seen_at) {
  awaited_[process] = seen_at;
  record_.put({LossRecord::Kind::awaited, process}, {seen_at});
}

void LostWriters::stop_awaiting() {
  for (const auto& [process, seen_at] : std::exchange(awaited_, {}))
    record_.erase({LossRecord::Kind::awaited, process});
}

}  // namespace corral
