/// The journals: replayed before anything else is looked at, and clean afterwards.
#pragma once

#include <map>
#include <set>
#include <vector>

#include "base/log.h"
#include "fs/fsck/salvage_device.h"
#include "fs/fsck/volume.h"
#include "journal/offline/journals.h"
#include "journal/offline/volume_reader.h"

namespace corral::fsck {

struct JournalOutcome {
  bool dirty = false;                      ///< at least one was
  bool replayed = false;                   ///< at least one of them
  bool declined = false;                   ///< at least one stays dirty
  bool work_left = false;                  ///< an intact, clean one has JournalHead::has_work_left()
  std::set<BlockNo> to_clear{};            ///< dinodes of journals whose contents are damaged; decided
  std::map<BlockNo, JournalHead> heads{};  ///< as they were found, by dinode
};

/// Looks at the journals and replays the dirty ones, in the working copy, or with `device` there, once what the working
/// copy holds so far has been committed. Log lines as operators know them go to `log`. A damaged journal is replayed up
/// to its damage. `salvage` is the device under the working copy, if that hides bad sectors.
Task<Result<JournalOutcome>> replay_journals(Executor& executor, WorkingCopy& disk, Device* device, Findings& findings,
                                             Logger log, std::vector<OfflineJournal> journals,
                                             SalvageDevice* salvage = nullptr);

/// As after every replay of all journals: settle_totals() of `target`, where the volume is sound enough for it. Which
/// journals there are may be known only when the volume has been repaired.
Task<Result<>> settle_replayed(Executor& executor, Device& target, Logger log);

/// In the working copy alone, with all journals that can be found, and nothing said.
Task<Result<JournalOutcome>> replay_in_memory(Executor& executor, WorkingCopy& disk, Findings& findings,
                                              SalvageDevice* salvage = nullptr);

/// Gives the journal clean headers throughout. The inode is a sound journal; `reader` reads the working copy.
Task<Result<>> clear_journal(Volume& volume, const VolumeReader& reader, BlockNo inode, JournalId id,
                             BlockNo local_statfs, BlockNo local_quota);

}  // namespace corral::fsck
