#include "fuse/kernel/client_follower.h"

#include <utility>

#include "base/cpu_affinity.h"
#include "base/parse_number.h"
#include "base/process_state.h"

namespace corral {

namespace {
constexpr Duration kPeriod = std::chrono::milliseconds(10);
/// With fewer requests per period, wake-up latency is not the client's bottleneck.
constexpr std::uint32_t kLeastRequests = 20;
/// A pinned thread cannot migrate away from other work, so following must be clearly faster.
constexpr double kLeastGain = 1.1;

bool follow(std::uint32_t thread) {
  const std::vector<std::string> stat = process_stat(std::to_string(thread));
  // A client with a real-time policy could starve this thread, and with it the heartbeats.
  if (stat.size() <= process_field::kRealTimePriority || stat[process_field::kRealTimePriority] != "0") return false;
  const auto cpu = parse_number<unsigned>(stat[process_field::kLastCpu]);
  return cpu && pin_thread(*cpu);
}
}  // namespace

void FollowChoice::period_ended(double rate) {
  if (periods_++ < kPeriodsBetweenTrials) {
    sum_ += rate;
    return;
  }
  const double usual = std::exchange(sum_, 0) / kPeriodsBetweenTrials;
  best_is_following_ = best_is_following_ ? usual > rate : rate > kLeastGain * usual;
  periods_ = 0;
}

void ClientFollower::note(std::uint32_t thread) {
  ++requests_;
  if (watch_.running() == 0) {
    client_ = thread;
    watch_.spawn(watch());
  }
  if (thread != client_) client_ = 0;
}

Task<void> ClientFollower::watch() {
  Executor& executor = watch_.executor();
  FollowChoice choice;
  do {
    if (!choice.follows() || !follow(client_)) unpin_thread();
    const Time begun = executor.now();
    requests_ = 0;
    co_await executor.sleep_until(begun + kPeriod);
    choice.period_ended(requests_ / std::chrono::duration<double>(executor.now() - begun).count());
  } while (client_ != 0 && requests_ >= kLeastRequests);
  unpin_thread();
}

}  // namespace corral
