/// On which node a service should run, and how the nodes come to it without a word: each waits for the service's lock,
/// and the first that gets it may have to let better ones go first. Pure.
#pragma once

#include <set>
#include <string>

#include "base/clock.h"
#include "services/service.h"

namespace corral {

/// How many of the living nodes the service prefers to this one.
std::size_t nodes_before(const Service& service, const std::string& own, const std::set<std::string>& living);

/// Whether a node that got the lock keeps it.
///
/// Nodes wait for the lock in line. One with n better ones gives it up n times and goes to the end of the line: so it
/// comes to the best of those that wait, however many of the better ones do not run services, or hold back.
class Courtesy {
 public:
  /// The lock was granted after so long a wait.
  bool keeps(std::size_t better_nodes, Duration waited);

 private:
  std::size_t given_up_ = 0;
};

/// Whether a running service is to leave this node, which started it as `started` says.
bool has_to_move(const Service& started, const Service& now, const std::string& own,
                 const std::set<std::string>& living);

}  // namespace corral
