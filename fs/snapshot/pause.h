/// A node's side of the pause for another node's cut. The node pauses its own writers and holds no lock of another node
/// for that, so it can always resume by itself. It then refuses to confirm the cut: time decides only a refusal.
#pragma once

#include <cstdint>

#include "fs/snapshot/context.h"

namespace corral::snapshot {

class Pause {
 public:
  explicit Pause(Context& context) : context_(context) {}

  /// Begins or prolongs the pause, and replies. The server repeats its request until all nodes have quiesced.
  void request(Member server, std::uint64_t id);
  /// Call this when the node follows that snapshot. Returns true if it was still quiesced when it began to follow.
  bool end_at_cut(std::uint64_t id);
  void end(std::uint64_t id);
  /// How long the server's late requests have kept the writers waiting.
  Duration delay() const { return delay_; }

 private:
  Writers::State state() const;
  void reply();

  Context& context_;
  Member server_{};
  std::uint64_t id_ = 0;  ///< Writers pause once for each snapshot.
  bool has_reached_cut_ = false;
  Time last_request_{};
  Duration delay_{};
};

}  // namespace corral::snapshot
