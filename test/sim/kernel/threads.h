/// The threads of a modelled host. A thread calls step() wherever Linux could preempt it, and may stall there.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/async/task.h"
#include "base/random.h"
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

/// The addresses of one kind of kernel object. The kernel's lock owner IDs are hashes of them (fuse_lock_owner_id()),
/// and the slab allocator hands out the object that was freed last.
class Slab {
 public:
  explicit Slab(std::uint64_t first) : next_(first) {}
  std::uint64_t allocate();
  void free(std::uint64_t address) { freed_.push_back(address); }

 private:
  std::uint64_t next_;
  std::vector<std::uint64_t> freed_;
};

class Thread;

struct Threads {
  Executor& executor;
  Trace& trace;
  std::string host;
  Random random;
  std::map<std::uint32_t, const Thread*> living{};
  std::uint32_t last_id = 0;
  std::set<std::uint32_t> exited{};  ///< the former threads of each Process
  Slab descriptor_tables{std::uint64_t{1} << 32};
  Slab open_files{std::uint64_t{2} << 32};

  /// One line for each thread that is in the kernel.
  std::string describe() const;
};

class Thread {
 public:
  using Origin = KernelControl::Origin;
  using Fate = KernelControl::Fate;
  Thread(Threads& all, Pace pace, Origin the_origin = Origin::application);
  ~Thread();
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
  std::uint64_t replies = 0;
  std::uint32_t uid = 0;
  std::uint64_t descriptor_table = id;  ///< current->files, which owns fcntl locks
  bool has_signal = false;              ///< signal_pending()
  Fate fate = Fate::alive;
  std::optional<Time> killed_at;  ///< when its process got a fatal signal

 private:
  Duration delay_before(std::string_view next);

  Threads& all_;
  const Pace pace_;
  const std::string name_;
};

}  // namespace corral::sim
