/// POSIX locks across the cluster: one node's part, as the owner of its processes' locks and as the master of files. A
/// state machine without I/O that is part of the Engine.
///
/// A file's table lives at the master of the file's resource, so the only node that uses it needs no message and
/// nothing is broadcast. Every node also keeps what its own owners hold: it is reported to the (new) master after a
/// change of view, which is why dead nodes' locks vanish, and it is where deadlocks between processes of the node are
/// found.
///
/// Semantics are Linux's: an owner's ranges split and merge; a request that conflicts with nothing that is held is
/// granted even if others wait; waiters are served in order of arrival. A flock owner loses what it holds before it
/// gets another mode.
///
/// While the file's resource is blocked because of a dead node, no living node knows what the dead one had locked here,
/// and that one may not yet know that it is dead. Everything waits but unlocks, and locks that the owner has already.
#pragma once

#include <cstdint>
#include <list>
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/result.h"
#include "dlm/engine/resources.h"
#include "dlm/range_table.h"
#include "dlm/saved_locks.h"

namespace corral::dlm {

class RangeLocks {
 public:
  RangeLocks(ThisNode& node, const Resources& resources) : node_(node), resources_(resources) {}

  /// Starts an operation of one of this node's owners; it ends in one RangeCompleteAction with the number given back.
  std::uint64_t begin(const ResourceName& name, RangeAction action, HeldRange wanted);
  /// The caller got a signal: EINTR, unless the operation ends first.
  void cancel(std::uint64_t operation);
  /// Ends it with EDEADLK if it would wait for ever also without `not_of_processes`. Those are of open files: another
  /// process that has the file open can unlock for it while one waits, so they are no deadlock.
  void end_deadlock(std::uint64_t operation, const std::set<std::uint64_t>& not_of_processes);
  /// Has this node locks or operations on the file?
  bool in_use(const ResourceName& name) const { return own_.contains(name); }

  /// Recovery: forgets what was mastered here and what was in flight; reports this node's locks; sends operations
  /// again.
  void stop();
  void report();
  void resume();
  /// Every operation ends with this error.
  void fail_all(int error);
  /// The resource is blocked no more.
  void unblocked(const ResourceName& name);

  /// Upgrades need a moment without operations.
  bool is_idle() const { return operations_.empty(); }
  std::vector<SavedLocks::Ranges> save() const;
  void restore(const std::vector<SavedLocks::Ranges>& saved);

  /// From an owner to this node as the master.
  void handle(Member from, const RangeRequest& request);
  void handle(Member from, const RangeCancel& cancel);
  void handle(Member from, const RangeReport& report);
  /// From the master.
  void handle(Member from, const RangeReply& reply);

  struct WaitingRange {
    HeldRange wanted;
    RangeAction action;
    std::uint64_t operation;
    Time since;
  };
  /// A file mastered here: what is held, and what waits, in order of arrival.
  struct File {
    RangeTable table;
    std::list<WaitingRange> waiting;
  };
  const std::map<ResourceName, File>& mastered() const { return mastered_; }

 private:
  struct Operation {
    ResourceName name;
    RangeAction action;
    HeldRange wanted;
    bool sent = false;       ///< in the present view
    bool ever_sent = false;  ///< a master may have acted on it
    bool waiting = false;
    bool cancel = false;
    bool deadlocked = false;
  };
  struct OwnFile {
    RangeTable held;
    std::size_t operations = 0;
  };

  void send(std::uint64_t number, Operation& operation);
  void finish(std::uint64_t number, RangeOutcome outcome);
  struct Search {
    bool deadlock = false;
    std::set<std::uint64_t> passed;
  };
  Search follow(std::uint64_t number, const std::set<std::uint64_t>& leave_out) const;
  std::optional<RangeReply> decide(const ResourceName& name, File& file, const WaitingRange& asked);
  void grant_waiting(const ResourceName& name, File& file);
  bool restore(const RangeReport& report);
  void forget_if_empty(const ResourceName& name);

  ThisNode& node_;
  const Resources& resources_;
  std::map<ResourceName, File> mastered_;
  std::map<ResourceName, OwnFile> own_;
  std::map<std::uint64_t, Operation> operations_;
  std::uint64_t next_operation_ = 1;
};

}  // namespace corral::dlm
