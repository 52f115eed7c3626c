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
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/result.h"
#include "dlm/engine/resources.h"
#include "dlm/range_queue.h"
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
  /// Follows a RangeWaitsAction. Returns operations of this node that wait for each other in a cycle that ends with
  /// this one, or nothing. It visits each of the node's ranges and operations at most twice. Later searches include the
  /// operation.
  std::vector<std::uint64_t> find_deadlock(std::uint64_t operation);
  /// Leaves the operation out of all searches. It is an open file's: another process that has the file open can unlock
  /// for it while it waits, so it is part of no deadlock.
  void exempt_from_deadlock(std::uint64_t operation);
  /// Ends it with EDEADLK, unless it ends first.
  void end_deadlock(std::uint64_t operation);
  /// Has this node locks or operations on the file?
  bool in_use(const ResourceName& name) const { return own_.contains(name); }

  // Recovery, in this order. The functions that return a number handle one file and count its ranges. They return 0
  // when no file is left.

  /// Forgets what was in flight.
  void stop();
  std::size_t forget_mastered_file();
  void begin_report();
  /// Reports this node's locks.
  std::size_t report_next_file();
  /// Sends operations again.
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

  /// A file mastered here: what is held, and what waits.
  struct File {
    RangeTable table;
    RangeQueue waiting;

    void set(const HeldRange& wanted);
  };
  const std::map<ResourceName, File>& mastered() const { return mastered_; }

 private:
  struct Operation {
    ResourceName name;
    RangeAction action;
    HeldRange wanted;
    bool sent = false;       ///< in the present view
    bool ever_sent = false;  ///< a master may have acted on it
    bool queued = false;     ///< by any master so far
    bool exempt = false;     ///< from the search for deadlocks
    bool cancel = false;
    bool deadlocked = false;
    /// The last search that reached it, and the operation through which that search came.
    std::uint64_t reached_in = 0;
    std::uint64_t reached_from = 0;
  };
  struct OwnFile {
    RangeTable held;
    std::size_t operations = 0;
  };

  void send(std::uint64_t number, Operation& operation);
  void finish(std::uint64_t number, RangeOutcome outcome);
  void change_own(RangeTable& held, const HeldRange& wanted, bool weaken_only);
  void note_queued(std::uint64_t number, Operation& operation);
  std::vector<std::uint64_t> way_back(std::uint64_t last) const;
  std::optional<RangeReply> decide(const ResourceName& name, File& file, const WaitingRange& asked);
  void grant_waiting(const ResourceName& name, File& file);
  bool restore(const RangeReport& report);
  void forget_if_empty(const ResourceName& name);

  ThisNode& node_;
  const Resources& resources_;
  std::map<ResourceName, File> mastered_;
  std::map<ResourceName, OwnFile> own_;
  std::map<std::uint64_t, Operation> operations_;
  std::optional<ResourceName> last_reported_;
  std::uint64_t next_operation_ = 1;
  /// How many ranges each of this node's owners holds on all files; never 0.
  std::map<RangeOwner, std::size_t> ranges_held_;
  /// The queued operations that the search for deadlocks follows, by owner.
  std::set<std::pair<RangeOwner, std::uint64_t>> waits_;
  std::uint64_t searches_ = 0;
};

}  // namespace corral::dlm
