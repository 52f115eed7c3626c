/// Compares the project file with the directory tree (base/ondisk/project.h), on a volume whose journals are clean.
/// Software that does not know projects makes them differ. Nothing is written.
#pragma once

#include <cstdint>
#include <span>
#include <stop_token>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/result.h"
#include "base/strong.h"
#include "journal/offline/volume_reader.h"

namespace corral {

struct ProjectUsage {
  std::int64_t blocks = 0;
  std::int64_t inodes = 0;
  bool operator==(const ProjectUsage&) const = default;
};

struct CheckedProject {
  std::uint32_t id = 0;
  std::string path{};  ///< empty if the top directory has no name
  bool has_top = false;
  bool complete = false;
  ProjectUsage recorded{};      ///< the record, and all nodes' unmerged changes
  ProjectUsage labelled{};      ///< of the inodes that carry the ID
  ProjectUsage used{};          ///< of the inodes that should carry it
  std::uint64_t misplaced = 0;  ///< inodes that carry the ID and should not, or the reverse

  bool is_correct() const { return has_top && complete && recorded == used && misplaced == 0; }
};

struct MisplacedInode {
  BlockNo address;
  std::uint64_t formal_number = 0;
  std::uint32_t project = 0;  ///< to which it belongs
};

struct ProjectCheck {
  std::vector<CheckedProject> projects;
  std::vector<MisplacedInode> misplaced;
};

/// Reads every inode that has a name, unless the volume has no project. `unlinked` are the dinodes that wait to be
/// freed. Fails with ECANCELED after a stop.
Task<Result<ProjectCheck>> check_projects(const VolumeReader& volume, std::span<const BlockNo> unlinked,
                                          std::stop_token stop = {});

}  // namespace corral
