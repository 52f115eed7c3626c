/// The master side: all locks on the resources that this node masters. Owners' requests go to the resource's LockQueue,
/// whose grants and callbacks are sent back to the owners.
///
/// After a view change, live owners report their locks again, and unreported locks are dropped. A dead node's write
/// locks block the resource until its journal is replayed.
#pragma once

#include <cstddef>
#include <unordered_map>

#include "dlm/engine/directory.h"
#include "dlm/engine/resources.h"

namespace corral::dlm {

class MasteredLocks {
 public:
  struct Queued {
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

  /// Stops a resource mastered here, and drops its waiting requests and the dead nodes' locks.
  void stop(Resource& resource);
  /// Gives up the mastership of the family.
  void abandon(Family& family);
  /// An owner reports a granted lock.
  void handle(Member from, const Report& report);
  /// All owners have reported.
  void resume(Resource& resource);
  /// Grants the requests that waited only for the recovery of dead nodes. Returns true if the resource is no longer
  /// blocked.
  bool unblock_recovered(Resource& resource);

  bool contains(const LockOwner& owner) const { return locks_.contains(owner); }
  std::size_t size() const { return locks_.size(); }

 private:
  Queued* find(const LockOwner& owner);
  void request_here(Resource& resource, const Request& request);
  bool hands_over(const Family& family, const Request& request) const;
  void tell_owners(Resource& resource, const LockQueue::Events& events);
  void drop_waiting(LockQueue& queue);
  void drop_granted(LockQueue& queue, const LockOwner& owner);
  void drop_unclaimed(LockQueue& queue);
  void abandon(Resource& resource);

  ThisNode& node_;
  Resources& resources_;
  Directory& directory_;
  std::unordered_map<LockOwner, Queued> locks_;
};

}  // namespace corral::dlm
