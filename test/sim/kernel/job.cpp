#include "test/sim/kernel/job.h"

namespace corral::sim {

Job::Job(const Setup& setup)
    : kernel_(setup.kernel),
      process_(setup.kernel, setup.pace, setup.uid),
      random_(thread_.random.split()),
      run_(setup.run),
      gets_signals_(setup.gets_signals),
      signals_(setup.kernel.threads.executor) {}

void Job::begin_call(std::string name) {
  process_.return_to_user();
  thread_.note("CALL {}", name);
  thread_.call = last_call_ = std::move(name);
  ++calls_;
  // A call that blocks can get several signals, but only the first causes an INTERRUPT.
  while (gets_signals_ && random_.chance(run_.signals_percent, 100)) {
    const Duration delay = any_delay(random_, std::chrono::milliseconds(500));
    signals_.spawn(send_signal(delay, random_.chance(3, 4)));
  }
}

/// Most signals are dropped once their call has returned, or few jobs would live to make a change.
Task<void> Job::send_signal(Duration delay, bool fatal) {
  const std::uint64_t call = calls_;
  co_await kernel_.threads.executor.sleep_for(delay);
  if (call == calls_ || random_.chance(1, 8)) process_.signal(fatal);
}

bool Job::judge(const Result<>& result, int excused) {
  const int error = result ? 0 : result.error().code();
  thread_.note("DONE {}: {}", last_call_, error);
  ++run_.finished_calls;
  if (!is_alive()) ++run_.killed_calls;
  if (error != 0 && error != excused && (error != EINTR || is_alive())) complain("fails: " + result.error().describe());
  process_.return_to_user();
  return error == 0;
}

void Job::complain_of(const std::string& call, const std::string& what) {
  run_.fail(fmt::format("{} t{} (Linux {}): {} {}", kernel_.threads.host, thread_.id, kernel_.rules.name, call, what));
}

Task<void> Job::pause() {
  if (random_.chance(1, 2)) co_await process_.sleep(any_delay(random_, std::chrono::milliseconds(100)));
}

}  // namespace corral::sim
