#include "fs/core/locks/glock_use.h"

#include <algorithm>

namespace corral {

namespace {
constexpr Duration kHoldToRead = std::chrono::milliseconds(2);
constexpr Duration kLeastHoldToChange = std::chrono::milliseconds(25);
constexpr Duration kMostHoldToChange = std::chrono::milliseconds(100);
/// The turns of all nodes together, once they have grown.
constexpr Duration kLongestRoundOfTurns = std::chrono::milliseconds(400);
constexpr Duration kLeastBetweenChanges = std::chrono::milliseconds(1);
constexpr Duration kMostBetweenChanges = std::chrono::milliseconds(10);
}  // namespace

Duration HandOverTime::hold_to_change() const {
  return std::clamp(4 * lately_, kLeastHoldToChange, kMostHoldToChange);
}

Duration HandOverTime::between_changes() const {
  return std::clamp(2 * lately_, kLeastBetweenChanges, kMostBetweenChanges);
}

bool GlockUse::is_compatible_with(GlockMode mode) const {
  CHECK_INVARIANT(mode != GlockMode::unlocked);
  return exclusive_ == 0 && (shared_ == 0 || (mode == GlockMode::shared && !operations_.shared_is_local)) &&
         (deferred_ == 0 || mode == GlockMode::deferred);
}

std::uint32_t& GlockUse::holders(GlockMode mode) {
  return mode == GlockMode::shared ? shared_ : mode == GlockMode::deferred ? deferred_ : exclusive_;
}

void GlockUse::enter(GlockMode mode) {
  ++holders(mode);
  ++entries_;
  if (mode != GlockMode::shared) ++data_version_;
}

void GlockUse::leave(GlockMode mode, Time now) {
  --holders(mode);
  if (is_held()) return;
  idle_since_ = now;
  if (node_mode_for(mode) == GlockMode::exclusive) changed_before_ = now;
}

bool GlockUse::is_covered_by(GlockMode node_mode) const {
  if (node_mode == GlockMode::exclusive || !is_held()) return true;
  return exclusive_ == 0 && node_mode == node_mode_for(shared_ != 0 ? GlockMode::shared : GlockMode::deferred);
}

bool GlockUse::is_held_beyond(GlockMode mode) const {
  const bool shared_may_stay = operations_.shared_holders_stay && mode == GlockMode::shared;
  return shared_may_stay ? exclusive_ + deferred_ != 0 : is_held();
}

/// A node holds an iopen glock shared for as long as the inode is in memory, even if another node wants EX. Shared
/// requests must not wait behind that.
std::optional<GlockMode> GlockUse::next_demotion(GlockMode from, GlockMode to) const {
  if (!is_held_beyond(to)) return to;
  if (from == GlockMode::exclusive && !is_held_beyond(GlockMode::shared)) return GlockMode::shared;
  return std::nullopt;
}

std::string GlockUse::describe() const {
  return fmt::format("{} shared {} deferred {} exclusive", shared_, deferred_, exclusive_);
}

bool GlockUse::is_changing(Time now, const HandOverTime& hand_over) const {
  if (exclusive_ != 0 || finishing_ != 0 || (deferred_ != 0 && operations_.deferred_is_local)) return true;
  return now < changed_before_ + hand_over.between_changes();
}

void GlockUse::waited_for_writers(Duration waited, std::size_t nodes, const HandOverTime& hand_over) {
  // A shorter wait was for a visitor, which has not used up its turn.
  if (waited <= hand_over.hold_to_change()) return;
  long_turn_ = std::min(2 * waited, kLongestRoundOfTurns / static_cast<int>(std::max<std::size_t>(nodes, 2)));
}

void GlockUse::note_streaming(Time now) {
  if (streaming_since_ < granted_at_) streaming_since_ = now;
  streaming_until_ = now + kMostBetweenChanges;
}

Time GlockUse::hold_time_end(Time now, const HandOverTime& hand_over, bool awaited) const {
  if (!operations_.has_hold_time) return granted_at_;
  if (streaming_since_ >= granted_at_ && now < streaming_until_) return streaming_since_ + hand_over.hold_to_change();
  if (is_changing(now, hand_over)) return granted_at_ + std::max(hand_over.hold_to_change(), long_turn_);
  const bool reads = is_held() || awaited || now < idle_since_ + kBetweenReads;
  return reads ? granted_at_ + kHoldToRead : granted_at_;
}

}  // namespace corral
