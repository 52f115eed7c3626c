/// Releases the glocks of files that this node has only visited.
///
/// A cached glock is called back before another node changes the file, and a hung node does not reply. One backup would
/// thus let a node block all writers for as long as it stays mounted. So a node that has not changed a file or resource
/// group gives its glocks up after two idle minutes. If it then returns to the file, it keeps them for an idle hour.
/// All this is for speed only.
#pragma once

#include <array>
#include <cstddef>
#include <vector>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "fs/core/inode.h"
#include "fs/core/volume.h"

namespace corral {

class IdleGlocks {
 public:
  IdleGlocks(Volume& volume, InodeTable& inodes);
  void start() { work_.spawn(run()); }
  void stop() { stopped_.set(); }

 private:
  Task<void> run();
  Task<void> sweep();
  bool may_release() const;
  bool is_due(Glock& glock);
  bool has_been_idle(const Glock& glock);
  void release(GlockName name);

  Volume& volume_;
  InodeTable& inodes_;
  /// The glocks that were released or kept in this hour and in the last, by a hash. A collision keeps a glock longer.
  std::array<std::vector<bool>, 2> returning_;
  Time next_hour_{};
  Event stopped_;
  Scope work_;
};

}  // namespace corral
