/// Reports why glocks move between nodes, for operators. No result of the filesystem depends on it.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "fs/core/locks/lock_space.h"

namespace corral {

class GlockObserver {
 public:
  virtual ~GlockObserver() = default;
  /// This node has demoted the glock from `from`, because another node wanted it. `thread` has used it last.
  virtual void handed_over(GlockName name, GlockMode from, std::uint32_t thread) = 0;
  /// An application's request has waited so long for a glock that this node lacked, or had to give up first.
  virtual void waited(GlockName name, Duration time, std::uint32_t thread) = 0;
  enum class Change : std::uint8_t { contents, access_time };
  virtual void changed(std::uint64_t inode, Change change) = 0;
};

}  // namespace corral
