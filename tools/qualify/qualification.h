/// One host's run of `corral qualify`: it tests an empty disk together with another host, and leaves it empty.
#pragma once

#include <string>

#include "tools/qualify/bench.h"

namespace corral::qualify {

/// Returns the report, whose verdict is that of `results`. A run that was cut short has a report too. Fails, with
/// nothing written, if the disk cannot be opened, is in use, or holds anything that it may not overwrite. It cleans up
/// and returns soon after `interrupted` is set.
Task<Result<nlohmann::json>> qualify(EventLoop& loop, std::string device, Options options, Results& results,
                                     const bool& interrupted);

/// Removes the keys and the data of runs that were killed. Returns the number of those runs.
Task<Result<int>> clean(EventLoop& loop, std::string device);

}  // namespace corral::qualify
