/// What one process of a node leaves to the next of its place in the cluster, at an upgrade (node_handover.h).
#pragma once

#include <cstdint>
#include <vector>

#include "dlm/cluster/membership/saved_membership.h"
#include "dlm/saved_locks.h"
#include "fs/core/locks/lock_space.h"

namespace corral {

struct SavedGlock {
  GlockName name{};
  GlockMode mode = GlockMode::unlocked;
};

struct SavedNode {
  cluster::SavedMembership membership;
  std::uint64_t key = 0;  ///< the fencing key in the node's slot
  dlm::SavedLocks locks;
  std::vector<SavedGlock> glocks;  ///< those that stay held; the others protect nothing that outlasts the process
};

void fields(auto& visit, SavedGlock& glock) {
  visit(glock.name.type, glock.name.number, glock.mode);
}
void fields(auto& visit, SavedNode& saved) {
  visit(saved.membership, saved.key, saved.locks, saved.glocks);
}

}  // namespace corral
