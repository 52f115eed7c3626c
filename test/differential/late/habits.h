// Draws the calls of one round. Each round has habits of its own: a few actions, one size of file, and a file, a node
// and open flags that it prefers. Calls that depend on each other meet far more often than in a uniform mix.
#pragma once

#include <deque>

#include "test/differential/late/board.h"
#include "test/differential/late/job.h"

namespace differential::late {

constexpr size_t kLargestCrowd = 3;

class Habits {
 public:
  Habits(const Settings& settings, Random& random);

  uint8_t home_node() const { return home_node_; }
  uint64_t file_size() const { return file_size_; }
  /// Whether a job locks the file that it has opened.
  bool locks() const { return locks_; }
  bool copies() const { return has(Action::copy); }
  /// How many jobs make calls at the same time.
  size_t crowd() const { return crowd_; }

  /// A job has died in this call on this path. The next calls do what applications do then: they retry, overwrite,
  /// replace or inspect the file.
  void react_to_death(const Request& request, uint8_t path);
  /// A stall is about to begin. The next call is long, so that the stall can meet it half-way. Returns false if
  /// this round's favourite call has no length.
  bool make_long_call();
  bool is_reacting() const { return !reactions_.empty(); }

  uint8_t draw_node();
  uint8_t draw_other_node();
  uint8_t draw_path();
  uint8_t draw_source();
  Action draw_action();
  Interruption draw_interruption();
  /// `flags` are those of the job's open file.
  Request draw(Action action, int flags);

 private:
  bool usually() { return !random_.one_in(loyalty_); }
  bool has(Action action) const { return std::ranges::find(actions_, action) != actions_.end(); }
  bool may_be_missing(uint8_t path) const;
  void choose_actions();
  int draw_open_flags();
  void draw_range(Request& request, int flags);

  const Settings& settings_;
  Random& random_;
  /// One choice in this many departs from the habit.
  uint64_t loyalty_;
  size_t crowd_;
  std::vector<Action> actions_;
  std::deque<Action> reactions_;
  uint8_t home_node_, home_path_, source_;
  uint64_t file_size_;
  /// No call has reached past this offset, unless it has appended.
  uint64_t furthest_;
  /// Whether most calls extend the file.
  bool grows_;
  bool wants_long_call_ = false;
  /// The call in which a job has died, if it has a range.
  std::optional<Request> victim_;
  int open_flags_;
  LockType lock_type_;
  bool locks_ = false;
};

/// Whether the action is worth trying on a descriptor with these flags.
bool suits(Action action, int flags);
bool needs_descriptor(Action action);

}  // namespace differential::late
