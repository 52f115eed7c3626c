#include "dlm/cluster/membership/lease.h"

namespace corral::cluster {

Time Lease::end() const {
  if (!heartbeat_ || !confirmed_) return {};
  return std::min(*heartbeat_, *confirmed_) + timing_.lease;
}

}  // namespace corral::cluster
