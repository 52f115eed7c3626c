/// Service placement without messages. Every node queues for the service's lock, and the first to get it may have to
/// yield to preferred nodes. No I/O.
#pragma once

#include <set>
#include <string>

#include "base/clock.h"
#include "services/service.h"

namespace corral {

/// The number of live nodes that the service prefers to this one.
std::size_t nodes_before(const Service& service, const std::string& own, const std::set<std::string>& living);

/// Decides whether a node keeps the lock that it was granted.
///
/// Nodes queue for the lock in FIFO order. A node with n preferred nodes ahead of it yields n times and requeues. The
/// lock therefore reaches the best waiting node, even if some preferred nodes run no services or are backing off.
class YieldPolicy {
 public:
  /// Call this when the lock was granted after that wait.
  bool keeps(std::size_t better_nodes, Duration waited);

 private:
  std::size_t given_up_ = 0;
};

/// Whether a running service must leave this node. `started` is its definition at the time it started.
bool has_to_move(const Service& started, const Service& now, const std::string& own,
                 const std::set<std::string>& living);

}  // namespace corral
