/// Tracks the local holders of one glock, and derives its minimum hold time from their activity. No I/O: the caller
/// supplies the time.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "base/clock.h"
#include "fs/core/locks/glock_operations.h"

namespace corral {

/// The recent latency of this node's hand-overs: writing the changes and telling the other nodes.
class HandOverTime {
 public:
  void add(Duration taken) { lately_ = (3 * lately_ + taken) / 4; }
  /// The minimum hold time for a writer, which is long enough to amortise the hand-over. Nodes with equally fast disks
  /// and networks get equal shares.
  Duration hold_to_change() const;
  /// A writer that pauses no longer than this still counts as active. Waiting much longer than a hand-over takes would
  /// not pay.
  Duration between_changes() const;

 private:
  Duration lately_{};
};

class GlockUse {
 public:
  /// A reader that pauses no longer than this between two holds still counts as active.
  static constexpr Duration kBetweenReads = std::chrono::microseconds(300);

  explicit GlockUse(const GlockOperations& operations) : operations_(operations) {}

  /// The mode that the node needs for such a holder.
  GlockMode node_mode_for(GlockMode mode) const {
    if (mode == GlockMode::shared && operations_.shared_is_local) return GlockMode::deferred;
    return mode == GlockMode::deferred && operations_.deferred_is_local ? GlockMode::exclusive : mode;
  }
  bool is_compatible_with(GlockMode mode) const;
  void enter(GlockMode mode);
  void leave(GlockMode mode, Time now);
  bool is_held() const { return shared_ + deferred_ + exclusive_ != 0; }
  bool is_held_exclusively() const { return exclusive_ != 0; }
  /// Counts acquisitions, so that the caller can detect new holders.
  std::uint32_t entries() const { return entries_; }
  /// Rises with each holder that could change a file's data, and whenever other nodes could.
  std::uint64_t data_version() const { return data_version_; }
  /// Takes back what enter() has added for one holder.
  void keep_data() { --data_version_; }
  bool is_covered_by(GlockMode node_mode) const;
  /// True if current holders prevent a demote to `mode`.
  bool is_held_beyond(GlockMode mode) const;
  /// The lowest mode to which the node can demote now, between the current and the target mode.
  std::optional<GlockMode> next_demotion(GlockMode from, GlockMode to) const;
  /// "1 shared 0 deferred 0 exclusive"
  std::string describe() const;

  void note_request(GlockMode mode) { exclusive_wanted_ |= node_mode_for(mode) == GlockMode::exclusive; }
  /// The node has demoted to unlocked. A demote to a mode that is still held does not predict the next request.
  void unlocked(bool exclusive_waits) {
    ++data_version_;
    exclusive_expected_ = std::exchange(exclusive_wanted_, exclusive_waits);
  }
  /// True if the node needed EX when it last had the glock.
  bool expects_exclusive() const { return exclusive_expected_; }
  /// The node was granted a higher mode.
  void granted(Time now) {
    granted_at_ = now;
    long_turn_ = {};
  }
  /// After granted(): the node has waited so long for other writers, among so many nodes. Writers that all stay busy
  /// get longer and longer turns, which saves hand-overs. A node that only visits waits no longer for that.
  void waited_for_writers(Duration waited, std::size_t nodes, const HandOverTime& hand_over);
  Time granted_at() const { return granted_at_; }
  /// When a holder last left, or the node was granted a higher mode.
  Time used_at() const { return std::max(granted_at_, idle_since_); }
  /// Treats the grant like a change, so that the write it was requested for has time to arrive.
  void expect_change() { changed_before_ = granted_at_; }
  /// Between these two calls a writer finishes its change without holding the glock. It counts as active.
  void begin_finishing() { ++finishing_; }
  void end_finishing(Time now) {
    --finishing_;
    changed_before_ = now;
  }
  /// A reader is working through a file, and has more to read. It gets a writer's hold time from its first such read.
  void note_streaming(Time now);
  bool is_changing(Time now, const HandOverTime& hand_over) const;
  /// Returns the end of the hold time, given the current use. `awaited` means that local requests are queued.
  Time hold_time_end(Time now, const HandOverTime& hand_over, bool awaited) const;

 private:
  std::uint32_t& holders(GlockMode mode);

  const GlockOperations& operations_;
  std::uint32_t shared_ = 0;
  std::uint32_t deferred_ = 0;
  std::uint32_t exclusive_ = 0;
  std::uint32_t finishing_ = 0;
  std::uint32_t entries_ = 0;
  bool exclusive_wanted_ = false;    ///< since the last unlock
  bool exclusive_expected_ = false;  ///< wanted before that unlock
  std::uint64_t data_version_ = 0;
  Time granted_at_{};
  Duration long_turn_{};  ///< the hold time for a writer, if that is longer than the usual one
  Time streaming_since_{};
  Time streaming_until_{};
  Time idle_since_{};      ///< when the last holder left
  Time changed_before_{};  ///< when the last possible writer left
};

}  // namespace corral
