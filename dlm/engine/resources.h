/// The resources that this node knows: those it holds locks on, those it masters, and a cache of unused ones
/// (Limits::unused_resources).
///
/// Resources form families (FamilyOf). The first node to use a family masters all of it, and stays the master even
/// without locks. A remembered remote master is only a hint unless this node holds locks there. A misdirected request
/// is forwarded to the directory.
#pragma once

#include <unordered_map>

#include "dlm/engine/resource.h"
#include "dlm/engine/this_node.h"

namespace corral::dlm {

class Resources {
 public:
  explicit Resources(ThisNode& node) : node_(node) {}

  /// Returns null for an unknown resource.
  Resource* find(const ResourceName& name);
  Family* find_family(const ResourceName& family);
  /// Finds or creates the resource. The caller must add a lock, or call release_if_unused().
  Resource& use(const ResourceName& name);
  void mark_used(Resource& resource);
  void release_if_unused(Resource& resource);
  bool has_too_many_unused() const { return unused_.size() > node_.limits.unused_resources; }
  void erase_oldest_unused() { erase(unused_.front()); }
  /// The resource must be unused. Erasing a family's last resource also erases the family and its directory entry.
  void erase(Resource& resource);
  /// Erases all resources of the family.
  void erase(Family& family);
  /// Erases the unused resources of a lockspace, except those with a value block.
  void erase_unused(LockspaceId lockspace);

  /// The resources in order of creation.
  ResourcesBy<InOrder>& in_order() { return in_order_; }
  const ResourcesBy<InOrder>& in_order() const { return in_order_; }
  WorkList<Family, InOrder>& families() { return families_in_order_; }
  std::size_t size() const { return resources_.size(); }

  /// Empty if the master is unknown.
  std::optional<Member> master_of(const ResourceName& name) const;
  /// Whether a dead node may have held unknown locks on this locally mastered resource.
  bool blocked(const ResourceName& name) const;
  /// Makes this node the master of a new or orphaned family. `agreed` means that other nodes may rely on that.
  void become_master(Family& family, bool agreed);
  /// Assumes that every unrecovered dead node may have held locks in the family.
  void doubt_the_dead(Family& family);
  /// Blocks a locally mastered resource until those dead nodes are recovered.
  void suspect_the_dead(Resource& resource);
  /// Blocks a locally mastered resource until this node is recovered.
  void block_for(Resource& resource, NodeId dead);
  /// Makes all blocked resources due for unblock_next(), because a dead node may have been recovered.
  void recheck_blocked() { to_unblock_.splice(to_unblock_.end(), blocked_); }
  /// Removes the recovered nodes from the marks of one such resource, and returns it. Null if none is due.
  Resource* unblock_next();

 private:
  void make_queue(Resource& resource);

  ThisNode& node_;
  std::unordered_map<ResourceName, Resource> resources_;
  // The members below link the entries of resources_ in intrusive lists.
  std::unordered_map<ResourceName, Family> families_;
  ResourcesBy<InOrder> in_order_;
  ResourcesBy<InUnused> unused_;
  WorkList<Family, InOrder> families_in_order_;
  WorkList<Resource, InBlocked> blocked_;
  WorkList<Resource, InBlocked> to_unblock_;
};

}  // namespace corral::dlm
