/// Fencing where all nodes are processes of one host that share an image file: no node is kept from writing, but a node
/// counts as fenced only once its process is gone, which the host's kernel knows for certain (base/disk/life_locks.h).
///
/// A process that was stopped (SIGSTOP) is told to go on, as it would stop all others, too. One that hangs is not
/// fenced before an operator kills it; until then the others wait for it.
#pragma once

#include "base/disk/life_locks.h"
#include "dlm/cluster/fencer.h"
#include "fence/fencing.h"

namespace corral {

class LifeFencer final : public cluster::Fencer {
 public:
  /// The locks outlive it.
  LifeFencer(LifeLocks& locks, cluster::Uuid cluster) : locks_(locks), cluster_(cluster) {}

  std::uint64_t key_of(Member member) const override { return fencing_key(cluster_, member, FencingWay::life_locks); }
  Task<Result<>> admit(Member self) override;
  Task<Result<>> fence(Member victim, std::optional<Duration> silence) override;
  Task<Result<>> leave(bool last) override;

 private:
  LifeLocks& locks_;
  cluster::Uuid cluster_;
  Member self_{};
};

}  // namespace corral
