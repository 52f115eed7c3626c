/// What a mount does for an administrator: work on the volume that only the mount can do while it is mounted. A
/// running mount is asked through its control socket; for a volume that is not mounted the programs make a mount of
/// their own and ask that. Figures are bytes unless a name says otherwise.
///
///     trim          "start", "length", "minimum" (default: everything)
///                   ->  "bytes_trimmed"
///     quota-report  ->  "block_size", "quota" (the mount's option), "records": [{"kind": "user" or "group", "id",
///                       "used_blocks", "limit_blocks", "warn_blocks"}], "directories": [{"id", "inode",
///                       "path", "used_blocks", "limit_blocks", "used_inodes", "limit_inodes", "complete"}]
///     quota-set     "kind", "id", "limit", "warn" (0: none; not given: stays as it is)
///                   ->  "block_size", "quota" (the mount option), "limit_blocks", "warn_blocks" as they are now
///                   "kind": "directory", "inode" or "path" (from the volume's root), "limit", "inodes"
///                   ->  "block_size" and the fields of an entry of "directories" except "path"
///     quota-remove  "inode" or "path"
///     extents       "inode" (of a file that the kernel knows), "first" (a file block; default: 0)
///                   ->  "block_size", "size_bytes", "stuffed", "extents": [[file block, device block, blocks]], and
///                       "next", which is the "first" of the next request, unless the list is complete
///     grow          "dry_run"
///                   ->  "block_size", "groups", "blocks" (that are added), "total_blocks", "spare_blocks"
///     add-journals  "count" (default: 1), "mebibytes" of each (default: as the volume's first one)
///                   ->  "first" (the number of the first new one), "count", "mebibytes"
///     freeze        "timeout_ms" (default: a minute), "seconds" after which it thaws by itself (default: never)
///                   ->  "changed"; false where it was frozen already, with "message"; "seconds" as given
///     thaw          ->  "changed"; false where it was not frozen, with "message"
///
/// Each may wait for locks, the disk and the journal like any request of the kernel's. Where the client goes away, or
/// the mount ends or is lost, a command ends at its next step with ECANCELED; what it has done until then stays, and is
/// whole: every step is a transaction of its own, or nothing that the volume could lose. One thread.
#pragma once

#include <stop_token>
#include <string>

#include <nlohmann/json_fwd.hpp>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/filesystem.h"
#include "fs/node/cluster_node.h"

namespace corral {

class MountCommands {
 public:
  /// `directory` is for messages; `node` is null where the volume is no cluster's. Filesystem and node outlive it.
  MountCommands(Filesystem& filesystem, std::string directory, ClusterNode* node = nullptr);

  /// True if the request is for one of these commands.
  static bool knows(const nlohmann::json& request);
  /// EINVAL for a field that makes no sense, ECANCELED as above, and what the work fails with.
  Task<Result<nlohmann::json>> run(nlohmann::json request, std::stop_token stop);
  /// Takes no more commands (ECANCELED), asks those that run to stop, and returns when they have.
  Task<void> end();
  bool is_idle() const { return gate_.inside() == 0; }

 private:
  Task<Result<nlohmann::json>> dispatch(const nlohmann::json& request, std::stop_token stop);
  Task<Result<nlohmann::json>> trim(const nlohmann::json& request, std::stop_token stop);
  Task<Result<nlohmann::json>> report_extents(const nlohmann::json& request);
  Task<Result<nlohmann::json>> report_quotas();
  Task<Result<nlohmann::json>> set_quota(const nlohmann::json& request);
  Task<Result<nlohmann::json>> change_directory_quota(const nlohmann::json& request, std::stop_token stop);
  Task<Result<nlohmann::json>> grow(const nlohmann::json& request, std::stop_token stop);
  Task<Result<nlohmann::json>> add_journals(const nlohmann::json& request, std::stop_token stop);
  Task<Result<nlohmann::json>> freeze(const nlohmann::json& request, std::stop_token stop);
  Task<Result<nlohmann::json>> thaw();

  Filesystem& filesystem_;
  std::string directory_;
  ClusterNode* node_;
  std::stop_source ending_;
  Gate gate_;
};

}  // namespace corral
