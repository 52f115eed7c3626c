/// What a cluster mount assumes about the kernel's FUSE, and a test of it that takes milliseconds.
///
/// Stable updates and vendors change this behaviour without a new protocol version. So each mount, and `corral doctor`,
/// try it on a small filesystem of their own (trial_server.h). docs/internals/COHERENCE.md lists what cannot be tried.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace corral {

/// What a cluster mount does if an assumption fails.
enum class Fallback : std::uint8_t { refuse, no_leases, own_barrier, older_kernel, no_copy_range, direct_writers };

struct FailedAssumption {
  std::string_view behaviour;  ///< what this kernel does
  Fallback fallback;
};
/// A sentence for the log and for doctor.
std::string_view describe(Fallback fallback);

class KernelTrial {
 public:
  /// It forks, so call it before threads exist. It fails if this process cannot mount a FUSE filesystem by fsopen(2).
  static Result<KernelTrial> run();

  std::vector<FailedAssumption> failures() const;
  bool needs(Fallback fallback) const;
  /// A write-back during an append zeroes the new bytes (fs/fuse/cache/zeroed_appends.h). That is no failure, because
  /// every kernel from Linux 6.17 on has had the bug, and only a rare kind of application meets it.
  bool zeroes_appends() const { return zeroes_appends_; }

 private:
  std::uint32_t failed_ = 0;  ///< a bit for each test
  bool zeroes_appends_ = false;
};

}  // namespace corral
