/// The threads of a modelled host. A thread calls step() wherever Linux could preempt it, and may stall there.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "base/random.h"
#include "base/task.h"
#include "fs/fuse/kernel/kernel_control.h"
#include "test/sim/cluster/trace.h"

namespace corral::sim {

/// How a thread is scheduled.
struct Pace {
  std::uint32_t stalls_per_mille = 0;
  Duration longest_stall = std::chrono::seconds(4);
  bool slow_reader = false;  ///< it stalls briefly after the reply to each synchronous READ
};

/// A time up to `longest`. Each order of magnitude from 50 microseconds on is equally likely.
Duration any_delay(Random& random, Duration longest);

class Thread;

struct Threads {
  Executor& executor;
  Trace& trace;
  std::string host;
  Random random;
  std::map<std::uint32_t, const Thread*> living{};
  std::uint32_t last_id = 0;

  /// One line for each thread that is in the kernel.
  std::string describe() const;
};

class Thread {
 public:
  using Origin = KernelControl::Origin;
  Thread(Threads& all, Pace pace, Origin the_origin = Origin::application);
  ~Thread() { all_.living.erase(id); }
  Thread(const Thread&) = delete;
  Thread& operator=(const Thread&) = delete;

  /// `next` says what the thread does afterwards.
  auto step(std::string_view next) { return all_.executor.sleep_for(delay_before(next)); }
  template <class... Args>
  void note(fmt::format_string<Args...> format, Args&&... args) const {
    all_.trace.line(all_.host, name_, format, std::forward<Args>(args)...);
  }

  const std::uint32_t id;
  Origin origin;
  Random random;
  std::string call;        ///< the system call, or empty in user space
  std::string_view where;  ///< what it does or waits for in that call
  bool has_unapplied_reply = false;

 private:
  Duration delay_before(std::string_view next);

  Threads& all_;
  const Pace pace_;
  const std::string name_;
};

}  // namespace corral::sim
