/// A program that changes a volume by itself: fsck.corral, a mount with lockproto=lock_nolock, corral tune and others.
/// To the nodes of the cluster, and to programs of other hosts, it shows itself as a node does: by a slot of the
/// cluster area and a heartbeat in it. Nodes of every version take it for a member that they cannot reach, and do not
/// begin beside it; those that know Slot::alone say what it is.
///
/// It never has a key at the disk. If its host dies, the next node fences it as it fences a node, and replays its
/// journal: under that node's reservation no host without a key writes.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "base/sync.h"
#include "cluster/area/area.h"

namespace corral::cluster {

struct SoleUserOptions {
  std::string name;            ///< of its host, as a node there has it
  std::uint32_t journals = 1;  ///< slots below this number can be taken
  std::vector<Slot> silent{};  ///< slots in use that no living node writes to, as they were last read
};

class SoleUser {
 public:
  /// The area's device outlives it.
  SoleUser(Executor& executor, ClusterArea area, SoleUserOptions options, Random random);

  /// Takes a slot. EBUSY, with names, where a node or program has come in since `silent` was read; this one has no slot
  /// then. On success no other comes in as long as stay() goes on.
  Task<Result<>> begin();
  /// Keeps the heart beating until `over` is set, then puts the slot back as it was. Returns early where another node
  /// has taken the slot over.
  Task<void> stay(Event& over);

 private:
  Result<Slot> choose(const std::vector<FoundSlot>& slots);
  bool is_silent(const Slot& slot) const;
  bool is_own(const FoundSlot& found) const {
    return found.slot && found.slot->state != SlotState::free && found.slot->member() == own_.member();
  }
  Result<> check_no_node_came(const std::vector<FoundSlot>& slots) const;
  Task<Result<>> claim();
  Task<Result<bool>> beat();
  Task<void> leave();

  Executor& executor_;
  ClusterArea area_;
  SoleUserOptions options_;
  Random random_;
  Duration interval_{};  ///< of the heartbeat
  Slot before_;          ///< the slot as it was
  Slot own_;
};

}  // namespace corral::cluster
