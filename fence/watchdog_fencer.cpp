#include "fence/watchdog_fencer.h"

#include "fence/acknowledgement.h"

namespace corral {

void WatchdogFencer::set_watchdog_timeout(std::chrono::seconds timeout) {
  if (timeout == refused_) return;
  const Result<> set = parts_.watchdog.set_timeout(timeout);
  refused_ = set ? std::chrono::seconds(0) : timeout;
  if (!set) parts_.log.error("{}", set.error().describe());
}

/// Without its slot a victim is silent since the first call. If it lives it writes the slot anew, and is seen to live.
Duration WatchdogFencer::silence_of(Member victim, std::optional<Duration> seen) {
  if (!seen) return parts_.executor.now() - without_slot_.try_emplace(victim, parts_.executor.now()).first->second;
  without_slot_.erase(victim);
  return *seen;
}

Task<Result<>> WatchdogFencer::fence(Member victim, std::optional<Duration> silence) {
  const Duration silent = silence_of(victim, silence);
  CO_TRY(const SeenLife seen, co_await look_at_life(parts_, victim));
  if (seen.ended) co_return Result<>{};
  if (seen.slot.alone)
    co_return fail(EINPROGRESS,
                   "waiting for an operator: a tool on host {0} had exclusive access to the volume, which no watchdog "
                   "covers: make sure that the host is off, and then confirm that: corral fence ack {1} {0}",
                   seen.name, parts_.area.device().name());
  if (silent >= timing_.reset_after) {
    without_slot_.erase(victim);
    parts_.log.info("fenced {}: silent for {} ms, its host was reset by its watchdog", victim.describe(),
                    silent / std::chrono::milliseconds(1));
    co_return Result<>{};
  }
  co_return fail(EINPROGRESS, "waiting until it has been silent for {} ms, when its watchdog must have reset its host",
                 timing_.reset_after / std::chrono::milliseconds(1));
}

}  // namespace corral
