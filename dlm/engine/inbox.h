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
  /// Retries the deferred messages after a phase change.
  void release_early();
  /// Discards the deferred messages of the previous view.
  void forget_early() { early_.clear(); }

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
};

}  // namespace corral::dlm
