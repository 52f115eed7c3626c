/// Dispatches messages to the engine's components. A node's messages to itself (ThisNode::post) take the same path as
/// those of peers, and are delivered before control returns to the caller.
///
/// During recovery a peer may be one phase ahead. Its messages are then deferred until this node reaches that phase.
#pragma once

#include <deque>
#include <functional>
#include <utility>

#include "dlm/engine/resources.h"

namespace corral::dlm {

class Inbox {
 public:
  using Handler = std::function<void(Member from, Message& message)>;

  Inbox(ThisNode& node, Resources& resources, Handler handler)
      : node_(node), resources_(resources), handler_(std::move(handler)) {}

  /// Takes a message from a peer in the current view.
  void received(Member from, Message& message);
  /// Delivers this node's messages to itself, including any that they cause.
  void handle_own();
  /// After a phase change, makes the deferred messages due for deliver_released().
  void release_early();
  /// Retries one of those messages. Returns false if there was none.
  bool deliver_released();
  /// Discards the deferred messages of the previous view.
  void forget_early();
  /// While this is set, the recovery trims the unused resources, a slice at a time.
  void leave_trimming(bool to_recovery) { leaves_trimming_ = to_recovery; }

 private:
  struct Early {
    Member from;
    Message message;
  };

  void deliver(Member from, Message& message);

  ThisNode& node_;
  Resources& resources_;
  Handler handler_;
  std::deque<Early> early_;
  std::deque<Early> released_;
  bool leaves_trimming_ = false;
};

}  // namespace corral::dlm
