/// Rewrites damaged records of the cluster area while nodes run. A write also lets the disk remap a bad sector.
///
///     slot     A live owner heals it with its next heartbeat. Otherwise it gets its last known contents, or a stand-in
///              (stand_in.h). That declares nobody dead: the owner then has a whole failure timeout to overwrite it.
///     header   The damaged copy gets the newest header that this node has read. If a command of an older release has
///              dropped the mount options, both copies get them back.
///     view     Only the leader writes views, so it is asked to record its view again.
///
/// One node heals: the live member with the lowest slot, or a joining node if no member is alive. It waits until the
/// damage has lasted, because a record that is read during a write may be torn.
#pragma once

#include <array>
#include <optional>

#include "base/log.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/membership/membership_core.h"

namespace corral::cluster {

class AreaHealer {
 public:
  /// All arguments must outlive this object.
  AreaHealer(const MembershipCore& core, ClusterArea area, Executor& executor, Logger log)
      : core_(core), area_(area), executor_(executor), log_(std::move(log)), header_(core.node().header) {}

  /// These take the results of each scan.
  void note(const ClusterArea::HeaderAndView& read);
  void note(const std::vector<FoundSlot>& slots);
  const Header& newest_header() const { return header_; }
  /// If the headers and the views are lost together, this shows that the disk still holds the area.
  Task<Result<bool>> last_slot_is_ours();

  /// Returns true if the view should be recorded again now, and restarts the wait.
  bool take_view_request();
  /// A header copy or slot that this node should rewrite now.
  std::optional<std::uint64_t> due_record() const;
  /// Reads the record again, and rewrites it if it is still damaged. It must not overlap with the freeing of that slot.
  Task<Result<>> heal(std::uint64_t record);

 private:
  void note(std::uint64_t record, bool damaged);
  bool has_lasted(std::uint64_t record, Duration time) const;
  bool is_healer() const;
  bool has_dropped_options() const { return header_.by_older_release && !header_.settings.mount_options.empty(); }
  std::optional<Slot> contents_for(NodeId id) const;
  Task<Result<bool>> heal_header(std::uint64_t copy);
  Task<Result<bool>> heal_slot(NodeId id);

  const MembershipCore& core_;
  ClusterArea area_;
  Executor& executor_;
  Logger log_;
  Header header_;
  std::array<std::optional<Time>, kFirstSlotRecord + kSlots> damaged_since_{};
};

}  // namespace corral::cluster
