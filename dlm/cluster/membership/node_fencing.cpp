#include "dlm/cluster/membership/node_fencing.h"

namespace corral::cluster {

std::optional<Duration> silence_of(const SlotMonitor& monitor, Member member) {
  return monitor.holds(member) ? std::optional(monitor.silence(member.node)) : std::nullopt;
}

void NodeFencing::scanned() {
  // An incarnation whose heartbeat has resumed no longer needs fencing.
  std::erase_if(not_fenced_, [this](const auto& one) { return !core_.wants_fenced(one.first); });
  for (const Member& member : core_.view().members) {
    if (!core_.monitor().holds(member) || core_.monitor().life(member.node) == Life::alive)
      suspected_.erase(member);
    else
      suspected_.try_emplace(member, executor_.now());
  }
}

Task<Result<std::optional<FencingTimes>>> NodeFencing::fence(Member victim) {
  const Time now = executor_.now();
  auto [times, is_first] = fencing_.try_emplace(victim);
  if (is_first) {
    const auto suspected = suspected_.find(victim);
    times->second = {.last_heard = now - core_.monitor().silence(victim.node),
                     .suspected = suspected != suspected_.end() ? suspected->second : now,
                     .decided = now};
    log_.info("membership fencing {}", core_.monitor().describe(victim));
  }
  const Result<> result = co_await fencer_.fence(victim, silence_of(core_.monitor(), victim));
  not_fenced_.erase(victim);
  if (!result) {
    not_fenced_[victim] = result.error().describe();
    co_return std::unexpected(result.error());
  }
  auto begun = fencing_.extract(victim);
  if (!begun) co_return std::nullopt;
  suspected_.erase(victim);
  begun.mapped().fenced = executor_.now();
  co_return begun.mapped();
}

}  // namespace corral::cluster
