/// Decides when to read all leaves of a directory at once.
///
/// A hand-over drops the directory's leaves, and names hash to random leaves. So a busy node would pay a round trip for
/// nearly every name, until the next hand-over. Reading all leaves costs one round trip, but a command for each leaf.
/// That pays only if the node then uses most of them, which it cannot if the disk has an IOPS limit. So the decision
/// follows the past turns. A turn lasts from one grant of the directory's glock to the next.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/clock.h"
#include "base/strong.h"

namespace corral {

class LeavesAhead {
 public:
  /// No turn uses most leaves of a larger directory. It has about 15,000 short names.
  static constexpr std::uint64_t kMostLeaves = 320;

  /// Records that a name leads to this leaf. Returns true if all `leaves` are to be read now.
  bool note(Time granted_at, BlockNo leaf, bool is_cached, std::uint64_t leaves) {
    if (granted_at != granted_at_) begin_turn(granted_at);
    // A create looks at its leaf more than once.
    if (leaf != last_leaf_) ++visits_;
    last_leaf_ = leaf;
    if (is_cached || read_ != 0 || !was_busy_ || leaves > kMostLeaves || wasted_ > leaves) return false;
    read_ = leaves;
    return true;
  }

 private:
  static constexpr std::uint64_t kBusyVisits = 3;

  /// In the long run, at most one read is wasted for each turn.
  void begin_turn(Time granted_at) {
    if (read_ == 0)
      wasted_ -= std::min<std::uint64_t>(wasted_, 1);
    else if (2 * visits_ < read_)
      wasted_ += read_ - visits_;
    else
      wasted_ = 0;
    was_busy_ = visits_ >= kBusyVisits;
    granted_at_ = granted_at;
    visits_ = read_ = 0;
  }

  Time granted_at_{};
  BlockNo last_leaf_{};
  std::uint64_t visits_ = 0;  ///< to leaves, in this turn
  std::uint64_t read_ = 0;    ///< leaves that were read ahead in this turn
  std::uint64_t wasted_ = 0;  ///< reads since the last readahead that has paid
  bool was_busy_ = false;     ///< in the previous turn
};

}  // namespace corral
