#include "dlm/cluster/membership/array_outage.h"

#include <algorithm>

namespace corral::cluster {

void ArrayOutage::heartbeat_written(Time now) {
  // A failed heartbeat may still land, and the others keep trying for a failure timeout. That does not show a return.
  if (written_ && now - *written_ >= shortest_outage())
    back_ = std::max(now, *written_ + node_.timing.failure_timeout + shortest_outage());
  written_ = now;
}

void ArrayOutage::scanned(const Scan& scan) {
  if (scan_failed_ > scan_began_) readable_again_ = scan.ended;
  scan_began_ = scan.began;
}

void ArrayOutage::pinged(Time now) {
  if (now - pinged_ >= shortest_outage()) pings_resumed_ = now;
  pinged_ = now;
}

/// The silence limits the wait too. A disk that is always slow would otherwise renew it for ever.
std::bitset<kSlots> ArrayOutage::awaited() const {
  const KnownIncarnations& known = node_.incarnations;
  const SlotMonitor& monitor = known.monitor();
  const Duration limit = node_.timing.failure_timeout + kPathGrace;
  std::bitset<kSlots> slots;
  if (!back_ || monitor.last_scan() - *back_ >= limit) return slots;
  for (const Member& member : node_.view.members) {
    slots[member.node.value] = known.hears(member) && known.holds(member) && !known.is_fenced(member) &&
                               !monitor.has_beaten_since(member.node, *back_) && monitor.silence(member.node) < limit;
  }
  return slots;
}

/// The others close their links to a node that they have recovered.
bool ArrayOutage::has_company() const {
  return node_.is_member() &&
         std::ranges::any_of(node_.view.members, [this](Member member) { return node_.incarnations.hears(member); });
}

bool ArrayOutage::is_shared(Time now) const {
  if (!written_ || !has_company()) return false;
  const Time worked = std::min(*written_, scan_began_);
  return now - worked < kLongestFailure && (now - pinged_ >= shortest_outage() || pings_resumed_ > worked);
}

RetryGate::Verdict ArrayOutage::judge(const RetryGate::Failure& failure, Time now) const {
  using enum RetryGate::Verdict;
  if (!has_company()) return fail;
  // If no scan has failed meanwhile, the error is the command's own, such as a bad sector.
  if (scan_began_ >= failure.ended) return failure.began < readable_again_ ? retry : fail;
  return now - failure.ended < shortest_outage() || is_shared(now) ? wait : fail;
}

}  // namespace corral::cluster
