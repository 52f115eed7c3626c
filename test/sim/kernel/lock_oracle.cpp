#include "test/sim/kernel/lock_oracle.h"

namespace corral::sim {

std::vector<std::shared_ptr<LockOracle::Claim>> LockOracle::conflicts_of(const Claim& claim) {
  std::erase_if(claims_, [](const std::weak_ptr<Claim>& other) { return other.expired(); });
  std::vector<std::shared_ptr<Claim>> found;
  for (const std::weak_ptr<Claim>& known : claims_) {
    std::shared_ptr<Claim> other = known.lock();
    if (other.get() == &claim || other->is_flock != claim.is_flock || !other->range.overlaps(claim.range)) continue;
    if (other->exclusive || claim.exclusive) found.push_back(std::move(other));
  }
  return found;
}

std::shared_ptr<LockOracle::Claim> LockOracle::ask(Claim wanted) {
  auto claim = std::make_shared<Claim>(std::move(wanted));
  for (const std::shared_ptr<Claim>& other : conflicts_of(*claim))
    claim->is_contended = other->is_contended = true;
  claims_.push_back(claim);
  return claim;
}

std::optional<std::string> LockOracle::grant(Claim& claim) {
  claim.is_held = true;
  for (const std::shared_ptr<Claim>& other : conflicts_of(claim))
    if (other->is_held) return other->owner;
  return std::nullopt;
}

}  // namespace corral::sim
