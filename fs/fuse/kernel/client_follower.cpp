#include "fs/fuse/kernel/client_follower.h"

#include <utility>

#include "base/async/cpu_affinity.h"
#include "base/parse_number.h"
#include "base/process/process_state.h"

namespace corral {

namespace {
constexpr Duration kPeriod = std::chrono::milliseconds(10);
/// With fewer requests per period, wake-up latency is not the client's bottleneck.
constexpr std::uint32_t kLeastRequests = 20;
/// A pinned thread cannot migrate away from other work, so following must be clearly faster.
constexpr double kLeastGain = 1.1;
constexpr int kNotToBeFollowed = -1;
constexpr int kCpuNotKnownYet = -2;

int cpu_to_follow(std::uint32_t thread) {
  const std::vector<std::string> stat = process_stat(std::to_string(thread));
  // A client with a real-time policy could starve this thread, and with it the heartbeats.
  if (stat.size() <= process_field::kRealTimePriority || stat[process_field::kRealTimePriority] != "0")
    return kNotToBeFollowed;
  const auto cpu = parse_number<unsigned>(stat[process_field::kLastCpu]);
  return cpu ? static_cast<int>(*cpu) : kNotToBeFollowed;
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
  if (!client_cpu_ || *client_cpu_ == kCpuNotKnownYet) return;
  const int cpu = *std::exchange(client_cpu_, nullptr);
  if (cpu == kNotToBeFollowed || !pin_thread(cpu)) unpin_thread();
}

void ClientFollower::look_for_client() {
  if (reader_.pending() != 0) return;
  client_cpu_ = std::make_shared<std::atomic<int>>(kCpuNotKnownYet);
  reader_.post([cpu = client_cpu_, client = client_] { *cpu = cpu_to_follow(client); });
}

Task<void> ClientFollower::watch() {
  Executor& executor = watch_.executor();
  FollowChoice choice;
  do {
    if (choice.follows())
      look_for_client();
    else
      unpin_thread();
    const Time begun = executor.now();
    requests_ = 0;
    co_await executor.sleep_until(begun + kPeriod);
    client_cpu_.reset();
    choice.period_ended(requests_ / std::chrono::duration<double>(executor.now() - begun).count());
  } while (client_ != 0 && requests_ >= kLeastRequests);
  unpin_thread();
}

}  // namespace corral
