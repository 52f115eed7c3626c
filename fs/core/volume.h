/// What every part of the filesystem stands on: the seams, the volume's figures, the cache, the journal and the glocks.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/disk/device.h"
#include "base/log.h"
#include "base/ondisk/geometry.h"
#include "base/random.h"
#include "fs/core/damage_reports.h"
#include "fs/core/locks/glock.h"
#include "fs/core/mount_options.h"
#include "fs/core/system_extents.h"
#include "journal/block_cache.h"
#include "journal/journal.h"

namespace corral {

class UnsyncedInodes;

/// Of type nondisk, held exclusively by a node that makes the volume larger or adds journals: two would write the same
/// new groups, one of them over what is in use already, or give the same names. The glocks of the system files that
/// change are held only for the change itself, for the other nodes must have them to go on.
inline constexpr std::uint64_t kGrowthGlock = 3;

/// Shared context of a mount; owned by Filesystem, outlives all parts. Not a place for the parts' own state.
struct Volume {
  Executor& executor;
  const Clock& clock;
  Device& device;
  Logger log;
  const MountOptions& options;
  const ondisk::Geometry& geometry;
  BlockCache& cache;
  GlockTable& glocks;
  Random random;
  std::uint64_t formal_number_offset = 0;  ///< see fs/core/space/formal_numbers.h
  /// Null on read-only and spectator mounts: check writable() first.
  Journal* journal = nullptr;
  /// Null if nobody watches, and after a withdraw, when nothing becomes durable any more.
  UnsyncedInodes* unsynced = nullptr;
  /// Counts the signs of a full thin pool. The allocator provisions new blocks after each
  /// (fs/core/space/provisioning.cpp).
  std::uint64_t pool_refusals = 0;
  /// Set once by withdraw(): nothing may be written any more.
  bool withdrawn = false;
  std::string withdraw_reason;
  /// Installed by Filesystem: reacts to the withdraw (errors=panic, log, glock refusal).
  std::function<void(const Error&)> on_withdraw;
  DamageReports damage{};
  SystemExtents system_extents{};
  /// The epoch for blocks that are written past the journal.
  std::function<ondisk::Epoch()> epoch = [] { return ondisk::Epoch(); };

  bool writable() const { return journal != nullptr && !withdrawn; }
  /// Metadata can no longer be trusted or written: stop all writing, fail what follows with EIO, say why. Idempotent.
  void withdraw(const Error& reason);
  /// Withdraws for an error that struck after a transaction had begun to change blocks: memory no longer matches any
  /// state that may be committed. Returns what the caller is told.
  Error broken(const Error& error);
  /// EROFS on a read-only mount, EIO after a withdraw, else success.
  Result<> check_writable() const;

  /// The right to change the volume: the freeze glock, in kChangeMode. An operation that begins transactions takes it
  /// before any other glock, so that it is in no reader's way while it waits for the end of a freeze. Waits while the
  /// volume is frozen.
  Task<Result<GlockHolder>> change();
  /// Empty where that would have to wait, or nothing may be written.
  std::optional<GlockHolder> try_change();
  /// For work that an operation with this right has begun or may wait for: joins that operation, even if another node
  /// waits to freeze the volume.
  Task<Result<GlockHolder>> join_change();
  std::optional<GlockHolder> try_join_change();
};

}  // namespace corral
