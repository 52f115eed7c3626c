/// Judges the file locks of all nodes by what the processes were told.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "fs/fuse/kernel/kernel_control.h"

namespace corral::sim {

class LockOracle {
 public:
  /// One owner's request and the lock that results. It may be in another's way for as long as this object exists.
  struct Claim {
    std::string owner;
    bool is_flock = false;  ///< fcntl and OFD locks conflict with each other, but not with flock
    bool exclusive = false;
    ByteRange range{};
    /// From the return of the lock call to the beginning of the unlock, close or exit.
    bool is_held = false;
    /// A conflicting claim has existed beside this one. Nothing else excuses EAGAIN.
    bool is_contended = false;
  };

  std::shared_ptr<Claim> ask(Claim wanted);
  /// Returns the holder of a conflicting lock, if there is one.
  std::optional<std::string> grant(Claim& claim);

 private:
  std::vector<std::shared_ptr<Claim>> conflicts_of(const Claim& claim);

  std::vector<std::weak_ptr<Claim>> claims_;
};

}  // namespace corral::sim
