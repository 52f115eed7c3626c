/// Reads the cgroups of processes for the event loop.
///
/// A migration between cgroups can hold up the read while it waits for a process that waits for this mount. So one
/// lasting thread reads, and the loop waits for it only briefly. While that thread stalls, the cgroups are unknown, and
/// are compared when the job ends.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

namespace corral {

class CgroupReader {
 public:
  CgroupReader() = default;
  CgroupReader(const CgroupReader&) = delete;
  CgroupReader& operator=(const CgroupReader&) = delete;
  /// Does not wait for the thread.
  ~CgroupReader();

  /// The cgroup_of_process() of each, or all 0.
  std::vector<std::uint64_t> read(const std::vector<std::uint32_t>& processes);

 private:
  struct Shared;
  std::shared_ptr<Shared> shared_;  ///< null until the thread has started
};

}  // namespace corral
