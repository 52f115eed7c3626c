/// Multi-mount protection for a tool that modifies a volume alone, such as fsck.corral, corral tune or a lock_nolock
/// mount. The tool claims a slot of the cluster area and writes heartbeats like a node. Nodes of every release treat it
/// as an unreachable member and do not form a cluster. Releases that know Slot::alone also report that it is a tool.
///
/// Usually the tool registers no reservation key. If its host dies, the next node fences it like a node and replays its
/// journal. That node's reservation blocks every host without a key.
///
/// With a fencer, the tool registers the key that a node in its slot would have, and fences the silent nodes. It leaves
/// the reservation in force, because their commands may still arrive.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/async/sync.h"
#include "base/random.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/fencer.h"

namespace corral::cluster {

struct ExclusiveClaimOptions {
  std::string name;            ///< the host's node name
  std::uint32_t journals = 1;  ///< slots below this number can be taken
  std::vector<Slot> silent{};  ///< occupied slots without a heartbeat, as last read
  Fencer* fencer = nullptr;    ///< must outlive the claim
};

class ExclusiveClaim {
 public:
  /// The area's device must outlive this object.
  ExclusiveClaim(Executor& executor, ClusterArea area, ExclusiveClaimOptions options, Random random);

  /// Claims a slot. Fails with EBUSY, and holds no slot, if a node or tool has appeared since `silent` was read. After
  /// success, nobody else can join while stay() runs.
  Task<Result<>> begin();
  /// Writes heartbeats until `over` is set, and then restores the slot. Returns early if another node has taken the
  /// slot over.
  Task<void> stay(Event& over);
  /// The incarnation that holds the claim, after begin().
  Member self() const { return own_.member(); }

 private:
  Result<Slot> choose(const std::vector<FoundSlot>& slots, const Header& header);
  bool is_silent(const Slot& slot) const;
  bool is_own(const FoundSlot& found) const {
    return found.slot && found.slot->state != SlotState::free && found.slot->member() == own_.member();
  }
  Result<> check_no_node_came(const std::vector<FoundSlot>& slots) const;
  Task<Result<>> fence_silent_nodes();
  Task<Result<>> claim();
  Task<Result<bool>> beat();
  Task<void> leave();

  Executor& executor_;
  ClusterArea area_;
  ExclusiveClaimOptions options_;
  Random random_;
  Duration interval_{};  ///< between heartbeats
  Slot before_;          ///< the slot's previous contents
  Slot own_;
};

}  // namespace corral::cluster
