#include "fs/node/wait_reasons.h"

#include <optional>
#include <set>
#include <vector>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/parse_number.h"

namespace corral {

namespace {

std::string name_in_slot(const ClusterNode& node, NodeId id) {
  const cluster::Membership* membership = node.membership();
  const cluster::Slot* slot = membership != nullptr ? membership->core().monitor().slot(id) : nullptr;
  return slot != nullptr && !slot->name.empty() ? "node " + slot->name : fmt::format("the node in slot {}", id.value);
}

bool has_died(const cluster::MembershipCore& core, const Member& member) {
  return !core.monitor().holds(member) || core.monitor().life(member.node) == cluster::Life::dead;
}

std::string find_trouble(const ClusterNode& node) {
  const cluster::Membership* membership = node.membership();
  if (membership == nullptr) return "the cluster has lost this node";
  const cluster::MembershipCore& core = membership->core();
  // A dead node stays in the view until it is fenced, and for as long as there is no quorum.
  cluster::Votes votes = core.votes();
  std::vector<std::string> missing;
  for (const Member& member : core.view().members) {
    if (member == core.self()) continue;
    if (has_died(core, member)) {
      --votes.nodes;
      missing.push_back(name_in_slot(node, member.node) + " has died and is not recovered yet");
    } else if (!core.node().incarnations.hears(member)) {
      missing.push_back(name_in_slot(node, member.node) + " is unreachable");
    }
  }
  for (const Member& member : node.unrecovered())
    if (!core.view().contains(member))
      missing.push_back(name_in_slot(node, member.node) + " has died and is not recovered yet");
  if (node.runs_recovery_hook()) missing.emplace_back("this node's recovery hook is running");
  if (!votes.quorate())
    missing.insert(missing.begin(), fmt::format("no quorum ({} of the {} votes needed)", votes.total(), votes.quorum));
  if (!membership->may_serve()) missing.emplace_back("this node's lease has expired");
  return fmt::format("{}", fmt::join(missing, ", "));
}

std::string_view explain_obstacle(Obstacle obstacle) {
  switch (obstacle) {
    case Obstacle::pool_full:
      return "cannot write some files, because the thin pool is full, and other nodes block on them: enlarge the pool, "
             "or delete files and run corral trim";
    case Obstacle::replay_pool_full:
      return "cannot replay a journal, because the thin pool is full: enlarge the pool, or run corral trim";
    case Obstacle::replay_corrupt:
      return "cannot replay a journal, because it is corrupt: unmount the volume everywhere and run fsck.corral";
    case Obstacle::replay_failed:
      return "cannot replay a journal: see its log, and check the disk";
    default:
      return "reports a fault: run corral status there";
  }
}

}  // namespace

WaitReasons::WaitReasons(const ClusterNode& node)
    : node_(node), of_node_(find_trouble(node)), waited_for_(node.lock_manager().dump(dlm::DumpScope::waited_for)) {}

std::optional<GlockName> glock_called(std::string_view words) {
  if (words == "the end of a freeze") return kFreezeGlock;
  const std::size_t end = words.find_last_of(" /");
  if (end == std::string_view::npos) return std::nullopt;
  const std::string_view noun = words.substr(0, end);
  const auto number = parse_number<std::uint64_t>(words.substr(end + 1));
  if (!number) return std::nullopt;
  if (noun == "inode") return GlockName{GlockType::inode, *number};
  if (noun == "the data of inode") return GlockName{GlockType::data, *number};
  if (noun == "resource group") return GlockName{GlockType::resource_group, *number};
  const auto type = noun.starts_with("glock ") ? parse_number<std::uint8_t>(noun.substr(6)) : std::nullopt;
  return type ? std::optional(GlockName{static_cast<GlockType>(*type), *number}) : std::nullopt;
}

WaitReasons::Blockers WaitReasons::of_glock(GlockName glock, NodeId waiter) const {
  const dlm::ResourceName name = glock_resource(glock);
  const dlm::ResourceName family = glock_family(name);
  Blockers blockers;
  for (const dlm::DumpedResource& resource : waited_for_.resources) {
    if (glock_family(resource.name) != family) continue;
    if (resource.master) blockers.master = resource.master->node;
    // The family lock ("2/805xx") is acquired before the inode's.
    if (resource.name != name && !resource.name.bytes().ends_with('x')) continue;
    for (const dlm::DumpedLock& lock : resource.locks) {
      if (lock.owner.node.node != waiter) continue;
      for (const dlm::LockOwner& other : lock.waits_for)
        blockers.in_the_way.insert(other.node.node);
    }
  }
  return blockers;
}

std::string WaitReasons::of_lock(std::string_view awaited) const {
  const std::optional<GlockName> glock = glock_called(awaited);
  // The report of a freeze names the node itself.
  if (!glock || *glock == kFreezeGlock) return {};
  const Blockers blockers = of_glock(*glock, node_.self().node);
  std::set<std::string> names;
  for (const NodeId other : blockers.in_the_way)
    names.insert(name_in_slot(node_, other));
  if (!names.empty()) return fmt::format("blocked by {}", fmt::join(names, ", "));
  return blockers.master ? name_in_slot(node_, *blockers.master) + " masters the lock" : "";
}

std::vector<Member> dead_nodes_of(const ClusterNode& node) {
  const auto& fenced = node.unrecovered();
  std::vector<Member> dead(fenced.begin(), fenced.end());
  if (node.membership() == nullptr) return dead;
  const cluster::MembershipCore& core = node.membership()->core();
  for (const Member& member : core.view().members)
    if (member != core.self() && has_died(core, member) && std::ranges::find(dead, member) == dead.end())
      dead.push_back(member);
  return dead;
}

std::vector<std::string> stalls_of(const ClusterNode& node) {
  std::vector<std::string> stalls;
  if (node.end_reason()) return stalls;
  if (node.is_waiting_too_long())
    if (std::string trouble = find_trouble(node); !trouble.empty()) stalls.push_back(std::move(trouble));
  for (const auto& [member, obstacle] : node.obstacles())
    stalls.push_back(fmt::format("{} {}", name_in_slot(node, member.node), explain_obstacle(obstacle)));
  for (const auto& [dead, error] : node.replay_failures())
    stalls.push_back(fmt::format("the replay for {} fails: {}", name_in_slot(node, dead.node), error.describe()));
  return stalls;
}

}  // namespace corral
