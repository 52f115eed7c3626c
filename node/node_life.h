/// What all parts of a ClusterNode go by: the slot that it has, its membership and its lock manager, and how far its
/// life has come. The rules are with the parts.
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>

#include "base/log.h"
#include "base/sync.h"
#include "cluster/membership.h"
#include "dlm/lock_manager.h"

namespace corral {

struct NodeLife {
  NodeLife(Executor& its_executor, LogSink& its_log, std::string its_name);
  NodeLife(const NodeLife&) = delete;  // the parts refer to it
  NodeLife& operator=(const NodeLife&) = delete;

  /// Of any member, as its slot says; its numbers where that is another life's by now.
  std::string name_of(Member member) const;
  /// Member::describe(), with the name if it is known.
  std::string describe(Member member) const;
  /// Another node has been out of reach for so long that it may stay so until an operator acts.
  bool waits_in_vain() const;

  Executor& executor;
  const std::string name;
  const Logger log;

  Member self{};
  std::unique_ptr<dlm::LockManager> lock_manager;   ///< of the life in that slot
  std::unique_ptr<cluster::Membership> membership;  ///< null while the node is not (or no more) in the cluster
  bool joined = false;                              ///< the users of the node know of it
  bool unmounting = false;
  std::optional<Error> ended{};         ///< why it is no member any more
  std::set<Member> unrecovered{};       ///< lives that are gone, and that may have had locks
  std::optional<Time> missing_since{};  ///< another node is not heard, or not recovered
  Signal changed;                       ///< any of this
};

}  // namespace corral
