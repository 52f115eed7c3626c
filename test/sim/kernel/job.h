/// A short-lived process whose system calls get signals at random. It fails the run on an error that no signal excuses.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "test/sim/kernel/process.h"

namespace corral::sim {

/// What all jobs of one run share.
struct JobRun {
  std::function<void(const std::string&)> fail;
  std::uint32_t signals_percent = 0;  ///< of the calls
  std::uint64_t finished_calls = 0;
  std::uint64_t killed_calls = 0;
};

class Job {
 public:
  struct Setup {
    ModelKernel& kernel;
    JobRun& run;
    Pace pace{};
    std::uint32_t uid = 0;
    bool gets_signals = true;
  };

 protected:
  explicit Job(const Setup& setup);

  void begin_call(std::string name);
  /// Returns whether the call has succeeded. `excused` is an error that it may return to a live process.
  template <class T>
  bool end_call(const Result<T>& result, int excused = 0) {
    return judge(result ? Result<>{} : std::unexpected(result.error()), excused);
  }
  /// Fails the run with a sentence about the last call.
  void complain(const std::string& what) { complain_of(last_call_, what); }
  void complain_of(const std::string& call, const std::string& what);
  const std::string& last_call() const { return last_call_; }
  bool is_alive() const { return !process_.is_killed(); }
  Task<void> pause();

  ModelKernel& kernel_;
  Process process_;
  Thread& thread_ = process_.thread;
  Random random_;

 private:
  bool judge(const Result<>& result, int excused);
  Task<void> send_signal(Duration delay, bool fatal);

  JobRun& run_;
  const bool gets_signals_;
  std::string last_call_;
  std::uint64_t calls_ = 0;
  Scope signals_;
};

}  // namespace corral::sim
