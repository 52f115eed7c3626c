#include "fs/snapshot/pause.h"

#include <algorithm>

#include "fs/snapshot/follower.h"

namespace corral::snapshot {

Writers::State Pause::state() const {
  return context_.cluster ? context_.cluster->writers->state() : Writers::State::unmounted;
}

void Pause::request(Member server, std::uint64_t id) {
  if (state() == Writers::State::unmounted) return context_.send(server, {.type = Message::Type::pausing, .id = id});
  const Time now = context_.executor.now();
  if (id != id_) {
    server_ = server;
    id_ = id;
    has_reached_cut_ = false;
    delay_ = {};
  } else if (state() == Writers::State::running) {
    return reply();
  } else {
    delay_ += std::max(Duration(), now - last_request_ - Follower::kPromptReply);
  }
  last_request_ = now;
  context_.cluster->writers->pause_until(now + Follower::kPatience - delay_, [this] { reply(); });
  reply();
}

void Pause::reply() {
  Message message{.type = Message::Type::pausing, .id = id_};
  if (state() == Writers::State::quiesced) message.type = Message::Type::paused;
  if (state() == Writers::State::running) message.type = Message::Type::resumed;
  context_.send(server_, message);
}

/// All nodes have quiesced by now, and this node's writes wait at the gate until the cut is complete.
bool Pause::end_at_cut(std::uint64_t id) {
  if (id != id_) return false;
  if (!has_reached_cut_ && state() == Writers::State::quiesced) {
    has_reached_cut_ = true;
    delay_ += context_.executor.now() - last_request_;
  }
  end(id);
  return has_reached_cut_;
}

void Pause::end(std::uint64_t id) {
  if (id == id_ && context_.cluster) context_.cluster->writers->resume();
}

}  // namespace corral::snapshot
