#include "dlm/cluster/membership/link_evidence.h"

#include <utility>

namespace corral::cluster {

void LinkEvidence::sampled(Time now, Member peer, const LinkQuality& quality) {
  // Congestion on a healthy network costs fewer segments.
  constexpr std::uint64_t kSegmentsPerLoss = 50;
  Link& link = links_[peer];
  link.sampled_at = now;
  const LinkQuality before = std::exchange(link.last, quality);
  if (quality.retransmitted > before.retransmitted &&
      (quality.retransmitted - before.retransmitted) * kSegmentsPerLoss >= quality.segments - before.segments)
    link.loss_before = std::exchange(link.last_loss, now);
  if (!quality.has_carrier) unplugged_at_ = now;
}

void LinkEvidence::forget_old(Time now) {
  constexpr Duration kPartitionsRemembered = std::chrono::hours(1);
  const Time oldest = now - 2 * timing_.failure_timeout;
  std::erase_if(links_, [oldest](const auto& link) { return link.second.sampled_at < oldest; });
  for (auto& [peer, link] : links_) {
    if (link.last_loss < oldest) link.last_loss.reset();
    if (link.loss_before < oldest) link.loss_before.reset();
  }
  if (unplugged_at_ < oldest) unplugged_at_.reset();
  for (auto* names : {&evicted_, &disputed_})
    std::erase_if(*names, [&](const auto& name) { return now - name.second > kPartitionsRemembered; });
}

SlotEvidence LinkEvidence::published(const SlotMonitor& monitor) const {
  SlotEvidence evidence{.unplugged = unplugged_at_.has_value()};
  for (const Slot* slot : monitor.occupied()) {
    const auto link = links_.find(slot->member());
    evidence.lossy[slot->id.value] = link != links_.end() && link->second.loss_before.has_value();
    evidence.evicted[slot->id.value] = evicted_.contains(slot->name);
    evidence.disputed[slot->id.value] = disputed_.contains(slot->name);
  }
  return evidence;
}

}  // namespace corral::cluster
