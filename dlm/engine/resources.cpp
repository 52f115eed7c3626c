#include "dlm/engine/resources.h"

#include <algorithm>

#include "base/check.h"
#include "dlm/engine/directory.h"

namespace corral::dlm {

bool Resource::holds_granted() const {
  return std::ranges::any_of(owned, [](const OwnLock& lock) { return lock.granted.has_value(); });
}

bool Family::holds_granted() const {
  return std::ranges::any_of(resources, &Resource::holds_granted);
}

bool Family::holds_certainly() const {
  const auto is_held = [](const OwnLock& lock) { return lock.granted.has_value() && !lock.leaving(); };
  return std::ranges::any_of(resources,
                             [&](const Resource& resource) { return std::ranges::any_of(resource.owned, is_held); });
}

Resource* Resources::find(const ResourceName& name) {
  auto found = resources_.find(name);
  return found == resources_.end() ? nullptr : &found->second;
}

Family* Resources::find_family(const ResourceName& family) {
  auto found = families_.find(family);
  return found == families_.end() ? nullptr : &found->second;
}

Resource& Resources::use(const ResourceName& name) {
  auto [found, added] = resources_.try_emplace(name);
  Resource& resource = found->second;
  if (added) {
    resource.name = name;
    in_order_.push_back(resource);
    resource.family = &families_[node_.family_of(name)];
    if (resource.family->resources.empty()) families_in_order_.push_back(*resource.family);
    resource.family->resources.push_back(resource);
    if (resource.family->master == node_.self) make_queue(resource);
  }
  mark_used(resource);
  return resource;
}

void Resources::mark_used(Resource& resource) {
  if (resource.is_unused()) unused_.erase(unused_.iterator_to(resource));
}

void Resources::release_if_unused(Resource& resource) {
  if (!resource.owned.empty() || (resource.queue && !resource.queue->locks().empty()) || resource.is_unused()) return;
  unused_.push_back(resource);
}

void Resources::erase(Resource& resource) {
  CHECK_INVARIANT(resource.owned.empty());
  mark_used(resource);
  in_order_.erase(in_order_.iterator_to(resource));
  Family& family = *resource.family;
  family.resources.erase(family.resources.iterator_to(resource));
  // The dead nodes' individual locks are forgotten, but not the fact that they may have held some.
  if (resource.queue) family.doubted.merge(std::set(resource.queue->blocked_by()));
  // Copy the name, because it is the key being erased.
  const ResourceName name = resource.name;
  resources_.erase(name);
  if (!family.resources.empty()) return;
  const ResourceName of_family = node_.family_of(name);
  if (node_.running() && family.master == node_.self)
    node_.post(directory_node(node_.view, of_family), Forget{of_family});
  families_.erase(of_family);
}

void Resources::erase(Family& family) {
  for (std::size_t left = family.resources.size(); left > 0; --left)
    erase(family.resources.front());
}

void Resources::erase_unused(LockspaceId lockspace) {
  for (auto next = unused_.begin(); next != unused_.end();) {
    Resource& resource = *next++;
    if (resource.name.lockspace() == lockspace && (!resource.queue || resource.queue->value().sequence == 0))
      erase(resource);
  }
}

std::optional<Member> Resources::master_of(const ResourceName& name) const {
  auto found = resources_.find(name);
  return found == resources_.end() ? std::nullopt : found->second.family->master;
}

bool Resources::blocked(const ResourceName& name) const {
  auto found = resources_.find(name);
  return found != resources_.end() && found->second.queue && !found->second.queue->blocked_by().empty();
}

void Resources::become_master(Family& family, bool agreed) {
  family.master = node_.self;
  family.agreed = agreed;
  doubt_the_dead(family);
  for (Resource& resource : family.resources)
    make_queue(resource);
}

void Resources::doubt_the_dead(Family& family) {
  const std::vector<NodeId> dead = node_.deaths.unrecovered();
  family.doubted = {dead.begin(), dead.end()};
}

void Resources::make_queue(Resource& resource) {
  CHECK_INVARIANT(!resource.queue);
  resource.queue = std::make_unique<LockQueue>();
  resource.value_certain = false;
  suspect_the_dead(resource);
}

/// No live node knows which locks the nodes in Family::doubted held on the resource. A node that died later requested
/// its locks from this master, so those locks are known.
void Resources::suspect_the_dead(Resource& resource) {
  for (NodeId dead : resource.family->doubted) {
    if (!node_.deaths.unrecovered(dead)) continue;
    block_for(resource, dead);
    resource.queue->invalidate_value();
  }
}

void Resources::block_for(Resource& resource, NodeId dead) {
  resource.queue->block_for(dead);
  if (!resource.WorkHook<InBlocked>::is_linked()) blocked_.push_back(resource);
}

Resource* Resources::unblock_next() {
  if (to_unblock_.empty()) return nullptr;
  Resource& resource = to_unblock_.front();
  to_unblock_.pop_front();
  for (const std::set<NodeId> marks = resource.queue->blocked_by(); const NodeId node : marks)
    if (!node_.deaths.unrecovered(node)) resource.queue->unblock(node);
  if (!resource.queue->blocked_by().empty()) blocked_.push_back(resource);
  return &resource;
}

}  // namespace corral::dlm
