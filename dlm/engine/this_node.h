/// The state that all lock manager components share: this node's identity, its view and recovery phase, the dead nodes,
/// and the pending actions. The components hold the logic.
#pragma once

#include <deque>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "dlm/deaths.h"
#include "dlm/engine/actions.h"

namespace corral::dlm {

/// The recovery phases in order (dlm/engine/recovery.h), and the states before and after them.
enum class Step : std::uint8_t { no_view, hello, registering, finding, reporting, running, out };

struct ThisNode {
  ThisNode(Member member, const Clock& its_clock, Limits its_limits, FamilyOf its_families)
      : self(member), clock(its_clock), limits(its_limits), family_of(its_families) {}
  ThisNode(const ThisNode&) = delete;  // the components refer to it
  ThisNode& operator=(const ThisNode&) = delete;

  void act(Action action) { actions.push_back(std::move(action)); }
  /// Sends a message. One for a peer becomes an action. One for this node goes to a local queue, which is drained
  /// before control returns to the caller.
  void post(Member to, Message message);
  /// Reports a protocol violation by a peer.
  void fault(Member from, std::string_view what);

  bool running() const { return step == Step::running; }
  bool out_of_cluster() const { return step == Step::out; }

  const Member self;
  const Clock& clock;
  const Limits limits;
  const FamilyOf family_of;

  View view;
  Step step = Step::no_view;
  DeathTable deaths;

  std::vector<Action> actions;
  std::deque<Message> own_messages;
};

}  // namespace corral::dlm
