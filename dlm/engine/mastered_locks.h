/// The master side: all locks on the resources that this node masters. Owners' requests go to the resource's LockQueue,
/// whose grants and callbacks are sent back to the owners.
///
/// A view change drops the waiting requests and the dead nodes' locks. A dead node's write locks block their resources
/// until its journal is replayed. The other locks stay, unless their owner has to report all of them (recovery.h).
#pragma once

#include <cstddef>
#include <map>
#include <unordered_map>

#include "dlm/engine/directory.h"
#include "dlm/engine/resources.h"

namespace corral::dlm {

class MasteredLocks {
 public:
  struct OfOwner;
  struct Queued : WorkHook<OfOwner> {
    Queued(LockOwner owner, Resource& on) : lock(owner), resource(&on) {}
    QueuedLock lock;
    Resource* resource;
  };

  MasteredLocks(ThisNode& node, Resources& resources, Directory& directory)
      : node_(node), resources_(resources), directory_(directory) {}
  ~MasteredLocks();
  MasteredLocks(const MasteredLocks&) = delete;
  MasteredLocks& operator=(const MasteredLocks&) = delete;

  // Requests from owners.

  void handle(Member from, const Request& request);
  void handle(Member from, const Convert& convert);
  void handle(Member from, const Unlock& unlock);
  void handle(Member from, const Cancel& cancel);

  // Recovery.

  /// Called on a view change. Sets the dead nodes' locks aside for drop_dead().
  void stop();
  /// Gives up the mastership of the family.
  void abandon(Family& family);
  /// Each of these takes one step, and returns false if nothing was left to do.
  bool drop_waiters();
  bool drop_dead() { return drop_first(of_dead_); }
  bool drop_unclaimed() { return drop_first(unclaimed_); }
  /// The owner's locks count as unclaimed until it reports them.
  void expect_reports(Member owner) { unclaimed_.splice(unclaimed_.end(), by_owner_[owner]); }
  bool has_unclaimed() const { return !unclaimed_.empty(); }
  void handle(Member from, const Report& report);
  /// All owners have reported on this resource, whose previous master has died.
  static void adopt(Resource& resource);
  /// Grants the requests that waited only for the recovery of dead nodes.
  void unblocked(Resource& resource);

  bool contains(const LockOwner& owner) const { return locks_.contains(owner); }
  std::size_t size() const { return locks_.size(); }

 private:
  using Locks = WorkList<Queued, OfOwner>;

  Queued* find(const LockOwner& owner);
  void request_here(Resource& resource, const Request& request);
  bool hands_over(const Family& family, const Request& request) const;
  void tell_owners(Resource& resource, const LockQueue::Events& events);
  void drop_waiting(LockQueue& queue);
  void drop_granted(Queued& queued);
  bool drop_first(Locks& locks);
  void note_contention(Resource& resource);
  void abandon(Resource& resource);

  ThisNode& node_;
  Resources& resources_;
  Directory& directory_;
  std::unordered_map<LockOwner, Queued> locks_;
  /// Each lock is in one of these three.
  std::map<Member, Locks> by_owner_;
  Locks of_dead_;
  Locks unclaimed_;
  /// Resources with a waiter, or with a holder that was called back. A view change may lose that callback.
  WorkList<Resource, InContended> contended_;
};

}  // namespace corral::dlm
