/// Changes to metadata of a volume that is not mounted, all or none of them: they are logged in journal 0 and then
/// replayed from there, so a cut at any moment leaves a volume that any replay brings to one of the two states.
#pragma once

#include <map>
#include <span>

#include "base/async/task.h"
#include "base/log.h"
#include "base/memory/aligned_buffer.h"
#include "base/result.h"
#include "journal/offline/journals.h"
#include "journal/offline/volume_reader.h"

namespace corral {

class OfflineTransaction {
 public:
  /// `volume` outlives the transaction. No other program may use the volume meanwhile.
  explicit OfflineTransaction(const VolumeReader& volume) : volume_(volume) {}

  const VolumeReader& volume() const { return volume_; }
  /// The block as this transaction has it, for reading and changing. Stays valid until the commit.
  Task<Result<std::span<std::byte>>> change(BlockNo block);
  /// Returns the epoch, for blocks that the caller writes itself. It fails like commit() if a journal is dirty, or if a
  /// block was damaged before its change.
  Task<Result<ondisk::Epoch>> verify(Executor& executor);
  /// Logs what was changed and replays it; afterwards it is stable and the journal clean. All journals were clean
  /// before (EBUSY). EFBIG for more blocks than one log descriptor names.
  Task<Result<>> commit(Executor& executor, WallTime now, Logger log);

 private:
  const VolumeReader& volume_;
  std::map<BlockNo, AlignedBuffer> blocks_;
  BrokenSeals broken_seals_;
  std::vector<OfflineReplay> journals_;  ///< after verify()
};

/// Makes the changes of a commit() that was cut off once they were logged; false: there was none. No node has mounted
/// the volume since, for it would have replayed them. No other program may use the volume meanwhile.
Task<Result<bool>> complete_cut_off_commit(Executor& executor, const VolumeReader& volume, Logger log);

/// EBUSY with a message if a journal of the volume is dirty.
Task<Result<>> check_journals_clean(Executor& executor, const VolumeReader& volume);

}  // namespace corral
