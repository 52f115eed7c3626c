/// What a mount knows of the volume's epoch (journal/offline/volume_epoch.h).
///
/// This knowledge may be old, because a node of an older release changes the epoch without telling anyone. That costs
/// only the protection of new seals. A broken seal is judged by the journals on the disk.
#pragma once

#include <set>

#include "base/async/sync.h"
#include "base/log.h"
#include "journal/offline/volume_epoch.h"

namespace corral {

class EpochWatch {
 public:
  struct Options {
    std::optional<JournalId> own;  ///< the journal that this mount writes
    bool is_shared = false;        ///< other programs may write the volume meanwhile
  };
  EpochWatch(Executor& executor, Device& device, Options options, Logger log)
      : device_(device),
        options_(options),
        log_(std::move(log)),
        reading_(executor),
        ending_(executor),
        background_(executor) {}

  /// None while the epoch is unknown, or while the next commit of an older node would end it.
  ondisk::Epoch for_sealing() const { return has_older_writer() ? ondisk::Epoch() : known_.value; }
  bool has_older_writer() const { return has_older_peer_ || known_.has_older_writer; }
  /// See IsCurrentEpoch.
  Task<Result<bool>> is_current(ondisk::Epoch in_seal);

  /// Takes what the mount has found in the journals.
  void set(VolumeEpoch epoch) { known_ = epoch; }
  /// Returns when the knowledge is no older than the call.
  Task<Result<>> refresh();
  /// Refreshes in the background, until that gives an epoch for sealing.
  void settle();
  /// Whether a node of a release that does not seal has a slot.
  void set_older_peer(bool is_present);
  /// Returns when the background work has ended.
  Task<void> end();

 private:
  Task<void> refresh_until_settled();

  Device& device_;
  const Options options_;
  Logger log_;
  VolumeEpoch known_;
  bool has_older_peer_ = false;
  bool wants_refresh_ = false;
  std::set<ondisk::Epoch> past_;  ///< for speed only: an epoch that has ended never returns
  std::uint64_t reads_begun_ = 0;
  std::uint64_t known_from_ = 0;  ///< the read that `known_` is from
  Mutex reading_;
  Event ending_;
  Scope background_;
};

}  // namespace corral
