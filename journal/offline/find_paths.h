/// Names for inodes of which only the number is known.
#pragma once

#include <map>
#include <set>
#include <string>

#include "base/async/task.h"
#include "base/result.h"
#include "journal/offline/volume_reader.h"

namespace corral {

/// A path from the volume's root for each of the inodes that has one on the disk, by their numbers: directories are
/// read one after another, nearest to the root first, until all were found. What the nodes have not written yet is not
/// there, and damaged directories are passed over. Errors: the device's. `formal_numbers` gets those of the
/// inodes that were found.
Task<Result<std::map<BlockNo, std::string>>> find_paths(const VolumeReader& volume, std::set<BlockNo> wanted,
                                                        std::map<BlockNo, std::uint64_t>* formal_numbers = nullptr);

/// The same for system files, with paths from the master directory.
Task<Result<std::map<BlockNo, std::string>>> find_system_paths(const VolumeReader& volume, std::set<BlockNo> wanted);

}  // namespace corral
