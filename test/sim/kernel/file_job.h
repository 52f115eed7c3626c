/// A job that opens, locks, changes and reads the contended file at random, and exits with or without closing it. The
/// oracles judge each result.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "test/sim/kernel/application.h"
#include "test/sim/kernel/job.h"
#include "test/sim/kernel/lock_oracle.h"

namespace corral::sim {

/// What the file jobs of one run share.
struct JobRules {
  /// What keeps the writers apart.
  enum class Turns {
    record_lock,  ///< an exclusive fcntl or OFD lock
    flock,
    waitpid,   ///< a writer starts on any node when the previous one has exited
    one_node,  ///< nothing, but they all run on one node
  };
  Turns turns = Turns::waitpid;
  std::vector<ModelKernel::LockKind> lock_kinds;
  bool copies = false;
  bool writers_read = false;  ///< they may open with O_RDWR, which makes the server refuse COPY_FILE_RANGE

  LockOracle locks;
  /// The changes that were killed or are still in flight, and their processes.
  std::map<FileOracle::ChangeId, const Process*> unfinished;
};

class FileJob : public Job {
 public:
  FileJob(const Setup& setup, ContendedFile& shared, JobRules& rules) : Job(setup), shared_(shared), rules_(rules) {}

  /// Opens the file for the jobs that inherit it, as a shell's redirection does. Returns null if that fails.
  Task<FileRef> open_for_children(bool writes) { return open(draw_flags(writes)); }
  /// The job begins with its parent's open file.
  void inherit(const FileRef& file);
  /// Returns as waitpid(2) does.
  Task<void> run(bool writes);
  /// Takes each kind of lock without waiting, and exits.
  Task<void> probe_locks();
  Task<void> exit();
  auto outlast_writes() { return process_.outlast_writes(); }

 private:
  using LockKind = ModelKernel::LockKind;

  /// Adds the kind of the handle to the name.
  void begin_file_call(const std::string& name);
  std::uint32_t draw_flags(bool writes);
  Task<void> take_turn(bool writes);
  Task<FileRef> open(std::uint32_t flags);
  Task<void> close(FileRef file);
  Task<void> close_other_descriptor();

  ByteRange draw_lock_range(LockKind kind);
  bool guards_data() const;
  Task<bool> lock(ModelKernel::Lock wanted);
  Task<void> unlock();
  /// The process no longer relies on its lock. The result keeps the claim until the call returns.
  std::shared_ptr<LockOracle::Claim> give_up_lock();

  FileOracle::ChangeId begin_change(CellChange change);
  void end_change(FileOracle::ChangeId id, bool is_complete);
  void abandon_changes(const Process* only);
  Task<void> change();
  CellChange draw_write();
  Task<void> write();
  Task<void> submit_writes();
  Task<void> wait_for_writes();
  Task<void> truncate();
  Task<void> fallocate();
  Task<void> copy();
  Task<void> look();

  ContendedFile& shared_;
  JobRules& rules_;
  FileRef file_;
  FileRef inherited_;
  std::shared_ptr<LockOracle::Claim> claim_;
  ModelKernel::Lock lock_;  ///< what `claim_` stands for
};

}  // namespace corral::sim
