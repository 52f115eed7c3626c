/// The volume's totals (struct gfs2_statfs_change): the file statfs plus what each node has counted and not moved there
/// yet, which stands in its statfs_changeN.
#pragma once

#include "base/async/task.h"
#include "base/log.h"
#include "base/result.h"
#include "journal/log_head.h"
#include "journal/offline/volume_reader.h"

namespace corral {

/// Moves what all nodes have left in their files into the file statfs, as the kernel does when it has replayed a
/// journal; all or nothing, wherever it is cut off. A line for each journal, as GFS2 has it, goes to the log.
///
/// Not part of a journal's replay: the file statfs itself may stand in another journal that has not been replayed yet,
/// and that replay would undo the sum. So all journals are clean (EBUSY) and no node uses the volume.
///
/// Damaged files are left alone, with a warning: the totals are only a figure for df. Errors: the device's; corrupt
/// where journals cannot be found.
Task<Result<>> settle_totals(Executor& executor, const VolumeReader& volume, Logger log);

/// Kernel GFS2's replay adds the counts of the journal's head to the file statfs and clears the node's own file, before
/// it makes the journal clean (recover_local_statfs() in fs/gfs2/recovery.c, since Linux 5.10). A power cut in between
/// leaves broken seals in an epoch that has not ended. This takes those changes back where the seal confirms them.
///
/// Call it before the dirty journal is replayed to `device`, whose flush makes the writes durable.
Task<Result<>> undo_interrupted_statfs_update(const VolumeReader& volume, Device& device, BlockNo local_statfs,
                                              const JournalHead& head);

}  // namespace corral
