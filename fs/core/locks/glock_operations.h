/// The table of type-specific glock behaviour, like GFS2's glops.c. The glock code itself only looks up its row.
/// docs/internals/LOCKING.md describes the table.
#pragma once

#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/locks/lock_space.h"

namespace corral {

class Glock;

/// The callbacks for state other than cached blocks (fs/core/filesystem_callbacks.h). The table says which glock type
/// uses which.
class GlockKeeper {
 public:
  virtual ~GlockKeeper() = default;
  virtual Task<Result<>> write_blocks(Glock& glock) = 0;
  /// Writes the file's data, and then its metadata.
  virtual Task<Result<>> write_inode(Glock& glock) = 0;
  /// Quiesces the node, and closes the journal as for a freeze.
  virtual Task<Result<>> write_everything(Glock& glock) = 0;
  /// Merges this node's deltas into the statfs file.
  virtual Task<Result<>> write_statfs(Glock& glock) = 0;
  virtual Task<void> invalidate_inode(GlockName name) = 0;
  virtual Task<void> invalidate_group(GlockName name) = 0;
  /// Another node wants to free an inode, and asks whether this one still has it in memory.
  virtual void iopen_wanted(GlockName name) = 0;
  virtual void thaw_wanted(GlockName name) = 0;
  /// A demote has failed, or the lockspace is lost. Nothing more may be written.
  virtual void glock_failed(const Error& error) = 0;
};

struct GlockOperations {
  const char* noun = nullptr;  ///< the type's name in messages
  /// Writes back in place, durably, everything that was changed under the glock, so that a replay of this node's
  /// journal would not touch those blocks. Null if the glock protects no blocks.
  Task<Result<>> (GlockKeeper::*write)(Glock&) = &GlockKeeper::write_blocks;
  /// Invalidates all state derived from the protected data, except cached blocks.
  Task<void> (GlockKeeper::*invalidate)(GlockName) = nullptr;
  /// Called when another node requests EX, whether or not this node holds the glock.
  void (GlockKeeper::*wanted)(GlockName) = nullptr;
  /// The kernel caches data that was read under it (GlockTable::on_invalidate).
  bool known_to_kernel = false;
  /// A write often follows a read, so a node that wrote last time requests EX at once.
  bool expects_changes = false;
  /// Deferred holders share it only within the node, which holds it in EX (fs/core/data/file_direct.h).
  bool deferred_is_local = false;
  /// A shared holder excludes all other holders on this node, which keeps it deferred (Freezer::pause()).
  bool shared_is_local = false;
  /// Shared holders are long-lived, so the node demotes to shared without waiting for them.
  bool shared_holders_stay = false;
  /// Many nodes change the protected state concurrently. It is written on every unlock, from any mode.
  bool changed_together = false;
  bool has_hold_time = true;
};

const GlockOperations& operations_of(GlockName name);

}  // namespace corral
