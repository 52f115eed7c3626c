/// What differs from one kind of glock to another, as one table (GFS2 has it in glops.c). The glock itself knows no
/// kinds: it looks its row up. docs/LOCKING.md has the table in words.
#pragma once

#include "base/result.h"
#include "base/task.h"
#include "fs/locks/lock_space.h"

namespace corral {

class Glock;

/// What hangs on glocks beyond the cached blocks (fs/filesystem_keeper.h). The table says for which glock each of these
/// is called.
class GlockKeeper {
 public:
  virtual ~GlockKeeper() = default;
  virtual Task<Result<>> write_blocks(Glock& glock) = 0;
  /// The file's data, then its blocks.
  virtual Task<Result<>> write_inode(Glock& glock) = 0;
  /// The journal ends as that of a frozen volume.
  virtual Task<Result<>> write_everything(Glock& glock) = 0;
  /// What this node has counted goes to the file statfs.
  virtual Task<Result<>> write_totals(Glock& glock) = 0;
  virtual Task<void> forget_inode(GlockName name) = 0;
  virtual Task<void> forget_group(GlockName name) = 0;
  /// Another node wants to free an inode and asks whether this one still has it in memory.
  virtual void iopen_wanted(GlockName name) = 0;
  virtual void thaw_wanted(GlockName name) = 0;
  /// A glock cannot be brought down, or the lock space is lost: nothing may be written any more.
  virtual void glock_failed(const Error& error) = 0;
};

struct GlockOperations {
  const char* noun = nullptr;  ///< for people, before the glock's number
  /// Writes all that was changed under the glock to its place on the disk, stably, so that no replay of this node's
  /// journal would touch it. Null if the glock protects no blocks.
  Task<Result<>> (GlockKeeper::*write)(Glock&) = &GlockKeeper::write_blocks;
  /// Forgets all that was derived from what the glock protects, except cached blocks.
  Task<void> (GlockKeeper::*forget)(GlockName) = nullptr;
  /// Another node wants the glock exclusively, whether this one has it or not.
  void (GlockKeeper::*wanted)(GlockName) = nullptr;
  /// The kernel remembers what was read under it (GlockTable::on_invalidate).
  bool known_to_kernel = false;
  /// A read is often followed by a change, so a node that changed it last time asks for exclusive at once.
  bool expects_changes = false;
  /// Deferred holders share it with each other only: the node has it exclusively for them (fs/data/file_direct.h).
  bool deferred_is_local = false;
  /// Shared holders stay for long, so the node comes down to shared beside them.
  bool shared_holders_stay = false;
  /// Many nodes change what it protects at a time. It is written when a node unlocks, from whatever mode.
  bool changed_together = false;
  bool has_hold_time = true;
};

const GlockOperations& operations_of(GlockName name);

}  // namespace corral
