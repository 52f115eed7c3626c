/// Drives a glock from GlockState::stable back to it: promotes through the lockspace, and demotes for other nodes. The
/// coroutine keeps the glock alive. docs/internals/LOCKING.md lists the steps.
#pragma once

#include <memory>
#include <optional>

#include "fs/core/locks/glock.h"

namespace corral {

class ModeChange {
 public:
  /// Runs mode changes until none is due.
  static Task<void> run(GlockRef glock);

  /// Shared with the request that made the try-lock, which may stop waiting.
  struct Attempt {
    std::optional<LockOutcome> outcome;
    GlockHolder holder;
  };
  static Task<void> attempt(GlockRef glock, std::shared_ptr<Attempt> attempt, GlockMode mode, LockHow how);

 private:
  explicit ModeChange(Glock& glock) : glock_(glock), table_(glock.table_), operations_(operations_of(glock.name())) {}

  Task<void> change_once();
  Task<LockAnswer> request_lock(GlockMode mode, LockHow how);
  Task<void> promote(GlockMode wanted);
  Task<void> invalidate_and_demote(GlockMode to);
  Task<void> demote(GlockMode to);
  void note_granted(GlockMode mode, const LockValue& value);
  void note_demoted(GlockMode mode);
  void lock_space_lost();

  Glock& glock_;
  GlockTable& table_;
  const GlockOperations& operations_;
};

}  // namespace corral
