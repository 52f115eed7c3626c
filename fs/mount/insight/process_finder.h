/// Looks processes up in /proc for a report, on threads that nobody joins. A read there can wait for another process,
/// so each search has a deadline, and the report then does without its result.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/async/detached_worker.h"
#include "base/async/task.h"
#include "base/process/process_state.h"
#include "base/strong.h"
#include "fs/control/reports/cluster.h"
#include "fs/mount/users/process_owner.h"

namespace corral {

struct ProcessFacts : ThreadFacts {
  ProcessOwner owner;
  std::vector<std::uint32_t> ancestors;
  /// Those of the wanted files that it has open or as its working directory. A path starts at the volume's root, and is
  /// empty if it is unknown.
  std::map<BlockNo, std::string> files;
};

reports::Process describe_process(const ProcessFacts& facts);

class ProcessFinder {
 public:
  /// `device` is the st_dev of the mount's files.
  ProcessFinder(Executor& executor, dev_t device) : executor_(executor), device_(device) {}

  struct Search {
    std::set<std::uint32_t> threads;
    std::set<BlockNo> files{};
    bool with_ancestors = false;
  };
  /// By thread, without those that have exited. The name is the process's. Empty if the time is up.
  using Found = std::optional<std::map<std::uint32_t, ProcessFacts>>;
  Task<Found> identify(Search search, Time due);
  /// Scans all processes for those that use one of the files. The keys are their PIDs.
  Task<Found> find_users(std::set<BlockNo> files, Time due);

 private:
  using Work = std::function<std::map<std::uint32_t, ProcessFacts>()>;
  Task<Found> run(DetachedWorker& worker, Work work, Time due);

  Executor& executor_;
  dev_t device_;
  DetachedWorker identifying_;
  DetachedWorker scanning_;
};

}  // namespace corral
