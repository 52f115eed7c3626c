/// The resources that this node knows: those on which it has locks, those that it masters, and some that are not in use
/// any more (Limits::unused_resources).
///
/// They come in families (FamilyOf), and the first node that uses one of a family masters all of it. It stays master
/// without locks, too. What a node remembers of other masters is a hint, except where it has locks: a request that
/// reaches the wrong node goes on to the directory.
#pragma once

#include <unordered_map>

#include "dlm/engine/resource.h"
#include "dlm/engine/this_node.h"

namespace corral::dlm {

class Resources {
 public:
  explicit Resources(ThisNode& node) : node_(node) {}

  /// Null if this node does not know it.
  Resource* find(const ResourceName& name);
  Family* find_family(const ResourceName& family);
  /// Finds or makes it. The caller gives it a lock, or calls release_if_unused().
  Resource& use(const ResourceName& name);
  void mark_used(Resource& resource);
  void release_if_unused(Resource& resource);
  bool has_too_many_unused() const { return unused_.size() > node_.limits.unused_resources; }
  void trim_unused();
  /// Nothing may use it. The family goes with the last of its resources, and with it the directory's entry.
  void erase(Resource& resource);
  /// The same for all of its resources.
  void erase(Family& family);
  /// The same for those on which this node has no locks, and which it does not master.
  void erase_useless();

  /// In the order in which they became known.
  ResourcesBy<InOrder>& in_order() { return in_order_; }
  const ResourcesBy<InOrder>& in_order() const { return in_order_; }
  std::unordered_map<ResourceName, Family>& families() { return families_; }
  std::size_t size() const { return resources_.size(); }

  /// Empty: not known.
  std::optional<Member> master_of(const ResourceName& name) const;
  /// A resource mastered here: may a dead node have had locks that are not known?
  bool blocked(const ResourceName& name) const;
  /// From now on this node masters the family, which is new or lost its master. `agreed`: others may rely on that.
  void become_master(Family& family, bool agreed);
  /// Any node that died, and is not recovered, may have had locks of the family.
  void doubt_the_dead(Family& family);
  /// Blocks a resource mastered here for the doubted that are not recovered yet.
  void suspect_the_dead(Resource& resource);

 private:
  void make_queue(Resource& resource);

  ThisNode& node_;
  std::unordered_map<ResourceName, Resource> resources_;
  // All below are lists of them.
  std::unordered_map<ResourceName, Family> families_;
  ResourcesBy<InOrder> in_order_;
  ResourcesBy<InUnused> unused_;
};

}  // namespace corral::dlm
