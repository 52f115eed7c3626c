/// corral df --deleted: the deleted files whose space is not free, because a node still uses them.
#pragma once

#include <string>

namespace corral {

/// Returns the exit status.
int list_deleted_files(const std::string& directory, bool as_json);

}  // namespace corral
