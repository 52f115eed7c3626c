/// How this node's requests use one glock: how many hold it, and when they last did. From that follows how long other
/// nodes wait for it, its hold time. Pure: the caller tells the time.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/clock.h"
#include "fs/locks/glock_operations.h"

namespace corral {

/// What it has lately taken this node to write what was changed under a glock, and to tell the others.
class HandOverTime {
 public:
  void add(Duration taken) { lately_ = (3 * lately_ + taken) / 4; }
  /// A node that changes what a glock protects keeps it for so long that handing it over costs little beside. Where
  /// disk and network are equally fast for all nodes, each gets as much of it.
  Duration hold_to_change() const;
  /// A node that pauses no longer than this between two changes counts as still changing. To wait for much longer than
  /// the handing over takes would not pay.
  Duration between_changes() const;

 private:
  Duration lately_{};
};

class GlockUse {
 public:
  /// A reader that pauses no longer than this between two holds counts as still reading.
  static constexpr Duration kBetweenReads = std::chrono::microseconds(300);

  explicit GlockUse(const GlockOperations& operations) : operations_(operations) {}

  /// The mode that the node must have for such a holder.
  GlockMode node_mode_for(GlockMode mode) const {
    return mode == GlockMode::deferred && operations_.deferred_is_local ? GlockMode::exclusive : mode;
  }
  bool has_room_for(GlockMode mode) const;
  void enter(GlockMode mode);
  void leave(GlockMode mode, Time now);
  bool is_held() const { return shared_ + deferred_ + exclusive_ != 0; }
  bool is_held_exclusively() const { return exclusive_ != 0; }
  /// Counts holders that came, so that the caller notices them.
  std::uint32_t entries() const { return entries_; }
  /// True if holders keep the node from coming down to `mode`.
  bool is_held_beyond(GlockMode mode) const;
  /// How far the node can come down now on its way between two modes.
  std::optional<GlockMode> next_demotion(GlockMode from, GlockMode to) const;
  /// "1 shared 0 deferred 0 exclusive"
  std::string describe() const;

  /// The node has got more of the glock.
  void granted(Time now) { granted_at_ = now; }
  Time granted_at() const { return granted_at_; }
  /// The change that it was granted for may take as long to come as the next one would.
  void expect_change() { changed_before_ = granted_at_; }
  bool is_changing(Time now, const HandOverTime& hand_over) const;
  /// How long other nodes wait for the glock, as it is used now. `awaited`: requests of this node are in its queue.
  Time kept_until(Time now, const HandOverTime& hand_over, bool awaited) const;

 private:
  std::uint32_t& holders(GlockMode mode);

  const GlockOperations& operations_;
  std::uint32_t shared_ = 0;
  std::uint32_t deferred_ = 0;
  std::uint32_t exclusive_ = 0;
  std::uint32_t entries_ = 0;
  Time granted_at_{};
  Time idle_since_{};      ///< when the last holder went
  Time changed_before_{};  ///< when the last holder went that may have changed something
};

}  // namespace corral
