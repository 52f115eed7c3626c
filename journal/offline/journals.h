/// The journals of a volume that is not mounted: where they lie, and their replay.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/log.h"
#include "base/result.h"
#include "journal/journal_map.h"
#include "journal/offline/volume_epoch.h"
#include "journal/offline/volume_reader.h"
#include "journal/replay.h"

namespace corral {

/// A file journalN of the jindex directory.
struct OfflineJournal {
  JournalId id;
  BlockNo inode;
  JournalMap map;
  BlockNo local_statfs;  ///< dinode of statfs_changeN
  /// Of the blocks that give the map. A wrong map would put the log into another file.
  BrokenSeals broken_seals{};
};

/// All journals, in order of their numbers. Errors: corrupt where one has holes or a size that no journal has, where a
/// number is missing, or where statfs_changeN is missing (the kernel does not mount such a volume).
Task<Result<std::vector<OfflineJournal>>> find_journals(Executor& executor, const VolumeReader& volume);
/// Their number, from the directories alone.
Task<Result<std::uint32_t>> count_journals(const VolumeReader& volume);

/// Those of the journals that can be used, for tools that repair the others; `all` becomes false where there are such.
/// An OfflineJournal may lack its local_statfs (0) here. Errors: the device's.
Task<Result<std::vector<OfflineJournal>>> find_sound_journals(const VolumeReader& volume, bool& all);

/// Where the blocks of a journal lie, whose inode this is. Corrupt: the size is none of a journal, or it has holes.
Task<Result<JournalMap>> map_journal(const VolumeReader& volume, const OfflineInode& inode,
                                     BrokenSeals* broken = nullptr);

/// Searches several journals at a time.
Task<std::vector<Result<JournalHead>>> find_heads(Executor& executor, const VolumeReader& volume,
                                                  const std::vector<OfflineJournal>& journals);

/// The maps alone, as ReplayJob wants them.
std::vector<JournalMap> maps_of(const std::vector<OfflineJournal>& journals);

/// What to replay of an offline volume.
struct OfflineReplayOptions {
  bool dry_run = false;
  std::optional<JournalId> only;  ///< else all
  /// The journal of a mount that is about to write, and to clear away what the dead have left. If any journal is dirty
  /// this one says so (JournalEnd::work_left) before another becomes clean: a power cut at any moment leaves one that
  /// does.
  std::optional<JournalId> own = {};
  /// Called before each journal is read, and again before a dirty one is replayed; an error ends the replay.
  std::function<Task<Result<>>(JournalId)> before_reading = {};
  /// The replayed journals say that what dead nodes left is still to be cleared away: JournalEnd::work_left.
  bool leave_work = false;
  /// Called for every journal of the volume.
  std::function<void(const JournalMap&)> on_mapped = {};
  /// Gets the epoch that the volume has after the replay, unless the head of some journal cannot be found.
  std::function<void(VolumeEpoch)> on_epoch = {};
  /// Other nodes have the volume mounted.
  bool in_use = false;
};

struct OfflineReplay {
  OfflineJournal journal;
  ReplayReport report;
};

/// Replays the journals one after another, in order of their numbers. The first that fails ends it. The totals that
/// nodes have left in their files stay there: see settle_totals().
Task<Result<std::vector<OfflineReplay>>> replay_offline(Executor& executor, const VolumeReader& volume,
                                                        OfflineReplayOptions options, Logger log);

}  // namespace corral
