#include "services/placement.h"

#include <algorithm>

namespace corral {

namespace {
/// After a wait this long, the service has been running elsewhere, so a new round starts.
constexpr Duration kNewLine = std::chrono::seconds(1);
}  // namespace

std::size_t nodes_before(const Service& service, const std::string& own, const std::set<std::string>& living) {
  std::vector<std::string> order = service.prefer;
  if (!service.move_to.empty()) order.insert(order.begin(), service.move_to);
  std::set<std::string> before;
  for (const std::string& name : order) {
    if (name == own) break;
    if (living.contains(name)) before.insert(name);
  }
  return before.size();
}

bool YieldPolicy::keeps(std::size_t better_nodes, Duration waited) {
  if (waited >= kNewLine) given_up_ = 0;
  if (given_up_ < better_nodes) {
    ++given_up_;
    return false;
  }
  given_up_ = 0;
  return true;
}

bool has_to_move(const Service& started, const Service& now, const std::string& own,
                 const std::set<std::string>& living) {
  if (now.moves == started.moves || now.move_to == own) return false;
  return now.move_to.empty() ? living.size() > 1 : living.contains(now.move_to);
}

}  // namespace corral
