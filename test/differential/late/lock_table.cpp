#include "test/differential/late/lock_table.h"

#include <cerrno>

#include <fmt/format.h>

namespace differential::late {

bool HeldLocks::Claim::excludes(const Request& other, uint64_t other_inode) const {
  const bool same_class = (request.lock_type == LockType::flock) == (other.lock_type == LockType::flock);
  return inode == other_inode && same_class && (request.exclusive || other.exclusive);
}

std::optional<LockType> HeldLocks::held_by(uint8_t job) const {
  const auto found = holders_.find(job);
  if (found == holders_.end()) return std::nullopt;
  return found->second.request.lock_type;
}

bool HeldLocks::conflicts(const Request& request, uint64_t inode) const {
  return std::ranges::any_of(holders_, [&](const auto& holder) { return holder.second.excludes(request, inode); });
}

bool HeldLocks::may_linger(const Request& request, uint64_t inode) const {
  return std::ranges::any_of(closed_, [&](const Claim& claim) { return claim.excludes(request, inode); });
}

void HeldLocks::judge(const Record& record, uint64_t inode) {
  const Request& request = record.request;
  const int64_t result = record.response.result;
  if (!record.returned) {
    // The lock may have been granted just before the process was killed.
    if (request.lock_type != LockType::fcntl) closed_.push_back({request, inode});
    return;
  }
  if (result == 0) {
    for (const auto& [job, claim] : holders_) {
      if (!claim.excludes(request, inode)) continue;
      throw std::runtime_error(fmt::format("#{} got a lock although job {} holds the lock of #{}", request.number, job,
                                           claim.request.number));
    }
    if (request.exclusive) std::erase_if(closed_, [&](const Claim& claim) { return claim.excludes(request, inode); });
    holders_[request.job] = {request, inode};
    return;
  }
  if (result == -EINTR && record.signal != 0) return;
  if (result == -EAGAIN && !request.waits && (conflicts(request, inode) || may_linger(request, inode))) return;
  throw std::runtime_error(fmt::format("#{} returned {}, and {} holds a conflicting lock", request.number,
                                       describe_outcome(result), conflicts(request, inode) ? "a job" : "no job"));
}

void HeldLocks::close(uint8_t job) {
  auto holder = holders_.extract(job);
  if (holder.empty() || holder.mapped().request.lock_type == LockType::fcntl) return;
  closed_.push_back(holder.mapped());
}

}  // namespace differential::late
