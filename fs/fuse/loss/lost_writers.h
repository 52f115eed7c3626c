/// Remembers which jobs have changed the unsynced files, opened files for writing, and taken file locks. After a loss
/// they could build on what is gone, so the next incarnation awaits their end. This class does no I/O.
#pragma once

#include <cstdint>
#include <limits>
#include <map>
#include <set>
#include <utility>
#include <vector>

#include "base/strong.h"
#include "fs/fuse/loss/job_table.h"

namespace corral {

class LostWriters {
 public:
  explicit LostWriters(LossRecord& record) : record_(record), jobs_(record) {}
  void restore();

  /// This may remove the jobs that nothing here refers to.
  JobId add_job(Job job);
  JobTable& jobs() { return jobs_; }

  /// The job has changed the file. Job 0 is ignored.
  void add(BlockNo inode, JobId job);
  bool empty() const { return writers_.empty(); }
  /// Stands for all changes so far.
  std::uint64_t mark() const { return changes_; }
  /// The changes up to the mark are durable, in one file or in all.
  void drop(BlockNo inode, std::uint64_t mark = std::numeric_limits<std::uint64_t>::max());
  void drop_all(std::uint64_t mark);

  /// The handle is for writing. Its opener stands in where a request does not identify its caller.
  void opened(std::uint64_t handle, BlockNo inode, JobId opener);
  void locked(std::uint64_t handle, BlockNo inode, std::uint64_t owner, JobId locker);
  void closed(std::uint64_t handle);
  JobId opener_of(std::uint64_t handle) const;
  /// The real UIDs that have these files open for writing, as far as they are known.
  std::map<BlockNo, std::set<std::uint32_t>> opening_users(const std::set<BlockNo>& inodes) const;
  struct Locker {
    BlockNo inode;
    std::uint64_t owner = 0;
    Job job;
  };
  /// They may have unlocked the file since.
  std::vector<Locker> lockers() const;

  /// All recorded writers have lost changes.
  void lose();
  /// The jobs that have lost changes, until forget_losers().
  std::vector<Job> losers() const;
  void forget_losers();

  /// The process was killed, and must exit before the next incarnation serves.
  void await(std::uint32_t process, std::uint64_t seen_at);
  /// By PID, a time at which the process existed (Job::Member::seen_at).
  const std::map<std::uint32_t, std::uint64_t>& awaited() const { return awaited_; }
  /// The awaited processes have exited.
  void stop_awaiting();

 private:
  struct Use {
    BlockNo inode;
    JobId job = 0;
  };
  /// The value is the number of the last change.
  using Writers = std::map<std::pair<BlockNo, JobId>, std::uint64_t>;
  void drop_between(Writers::iterator first, Writers::iterator end, std::uint64_t mark);
  LossRecord::Value value_of(JobId job, BlockNo inode) const;
  JobId job_in(const LossRecord::Value& value);

  LossRecord& record_;
  JobTable jobs_;
  std::size_t jobs_in_use_ = 0;  ///< at the last collection
  Writers writers_;
  std::map<std::uint64_t, Use> openers_;
  std::map<std::pair<std::uint64_t, std::uint64_t>, Use> lockers_;  ///< by handle and lock owner
  std::set<JobId> losers_;
  std::uint64_t changes_ = 0;
  std::map<std::uint32_t, std::uint64_t> awaited_;
};

}  // namespace corral
