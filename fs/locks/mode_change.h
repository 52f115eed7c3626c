/// The node's own mode of a glock on its way to another one: asking the lock space for more, and giving up what other
/// nodes want. It exists for as long as that takes, and keeps the glock alive. docs/LOCKING.md tells the steps.
#pragma once

#include <memory>
#include <optional>

#include "fs/locks/glock.h"

namespace corral {

class ModeChange {
 public:
  /// Makes one change after the other, until none is due.
  static Task<void> run(GlockRef glock);

  /// Shared with the request that attempts, which may stop waiting for it.
  struct Attempt {
    std::optional<LockOutcome> outcome;
    GlockHolder holder;
  };
  static Task<void> attempt(GlockRef glock, std::shared_ptr<Attempt> attempt, GlockMode mode, LockHow how);

 private:
  explicit ModeChange(Glock& glock) : glock_(glock), table_(glock.table_), operations_(operations_of(glock.name())) {}

  Task<void> change_once();
  Task<LockAnswer> ask_for(GlockMode mode, LockHow how);
  Task<void> promote(GlockMode wanted);
  Task<void> come_down(GlockMode to);
  Task<void> demote(GlockMode to);
  void note_granted(GlockMode mode, const LockValue& value);
  void note_demoted(GlockMode mode);
  void lock_space_lost();

  Glock& glock_;
  GlockTable& table_;
  const GlockOperations& operations_;
};

}  // namespace corral
