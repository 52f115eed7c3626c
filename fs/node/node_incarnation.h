/// The state that all components of a ClusterNode share: its slot, its membership, its lock manager, and the progress
/// of its incarnation. The components hold the logic.
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>

#include "base/async/sync.h"
#include "base/log.h"
#include "dlm/cluster/membership.h"
#include "dlm/lock_manager.h"

namespace corral {

struct NodeIncarnation {
  NodeIncarnation(Executor& its_executor, LogSink& its_log, std::string its_name);
  NodeIncarnation(const NodeIncarnation&) = delete;  // the components refer to it
  NodeIncarnation& operator=(const NodeIncarnation&) = delete;

  /// A member's name from its slot, or its numbers if the slot has been reused.
  std::string name_of(Member member) const;
  /// Member::describe(), with the name if it is known.
  std::string describe(Member member) const;
  /// True if another node has been missing for so long that an operator may have to act.
  bool is_waiting_too_long() const;

  Executor& executor;
  const std::string name;
  const Logger log;

  Member self{};
  std::unique_ptr<dlm::LockManager> lock_manager;   ///< for the incarnation in that slot
  std::unique_ptr<cluster::Membership> membership;  ///< null while the node is not in the cluster
  bool joined = false;                              ///< the node's users have been told
  bool unmounting = false;
  std::optional<Error> ended{};         ///< why it is no longer a member
  std::set<Member> unrecovered{};       ///< dead incarnations that may have held locks
  std::optional<Time> missing_since{};  ///< another node is unreachable or unrecovered
  unsigned recovery_hooks = 0;          ///< while any runs, the lock manager stays in its old view
  Signal changed;                       ///< signalled on any change
};

}  // namespace corral
