/// The subcommands. Each function adds one to the program. When that subcommand has run, it
/// sets `status` to 0, to kUsage or kFailed (outcome.h), or to a value that is named here. `status` outlives the parse.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include <CLI/CLI.hpp>

namespace corral {

/// See status_exit (cluster/status_report.h). Of several mounts, the first that is not healthy decides.
void add_status_command(CLI::App& app, int& status);
void add_locks_command(CLI::App& app, int& status);
void add_top_command(CLI::App& app, int& status);
void add_events_command(CLI::App& app, int& status);
void add_lost_command(CLI::App& app, int& status);
/// 1: the disk has stale keys, or none although nodes are registered in the cluster area.
void add_fence_command(CLI::App& app, int& status);
/// 1: an expulsion is recorded, but the node is not out yet. 5: a disk or a mount did not reply in time.
void add_node_command(CLI::App& app, int& status);
/// 1: the change is recorded, but not applied yet.
void add_service_command(CLI::App& app, int& status);
/// Fails unless every mount runs the new program.
void add_upgrade_command(CLI::App& app, int& status);
/// 1: there are warnings. 3: there are problems.
void add_doctor_command(CLI::App& app, int& status);
/// 1: the test is incomplete, or the storage is safe with warnings. 3: it is unsafe.
void add_qualify_command(CLI::App& app, int& status);
/// As for fsck: 1 repaired, 4 damaged.
void add_scrub_command(CLI::App& app, int& status);

/// 5: the disk did not reply in time.
void add_df_command(CLI::App& app, int& status);
void add_dump_command(CLI::App& app, int& status);
void add_journals_command(CLI::App& app, int& status);
/// 1: the image was saved, but not all could be read. 2: the user declined. 5: the disk did not reply in time.
void add_image_command(CLI::App& app, int& status);
/// Fails if any file could not be examined.
void add_extents_command(CLI::App& app, int& status);

/// A failure leaves the volume as it was.
void add_adopt_command(CLI::App& app, int& status);
void add_release_command(CLI::App& app, int& status);
void add_config_command(CLI::App& app, int& status);
void add_tune_command(CLI::App& app, int& status);
void add_journal_addition_command(CLI::App& journals, int& status);

/// A failure may leave the work half done, and a second run completes it.
void add_grow_command(CLI::App& app, int& status);
void add_trim_command(CLI::App& app, int& status);

/// 1: the volume was in that state already.
void add_freeze_command(CLI::App& app, int& status);
void add_thaw_command(CLI::App& app, int& status);

/// `program` has the words after "--". Its exit status is passed on. With --check, 4: the volume has errors.
void add_snapshot_command(CLI::App& app, std::optional<std::vector<std::string>> program, int& status);

void add_map_command(CLI::App& app, int& status);
void add_unmap_command(CLI::App& app, int& status);
/// 1: a check without -y found wrong usage.
void add_quota_command(CLI::App& app, int& status);
/// 1: a dry run found a dirty journal.
void add_replay_command(CLI::App& app, int& status);

}  // namespace corral
