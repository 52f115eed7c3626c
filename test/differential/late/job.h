// A process that makes the calls which its lane hands to it, one at a time, and that can be signalled in any of them.
#pragma once

#include "test/differential/late/calls.h"

namespace differential::late {

/// A signal for a call that lasts longer than `patience`.
struct Interruption {
  int signal = 0;
  std::chrono::microseconds patience = {};
};

class JobProcess {
 public:
  JobProcess(const std::string& directory, uint8_t user);
  /// Kills the process, but does not wait for it.
  ~JobProcess();
  JobProcess(const JobProcess&) = delete;
  JobProcess& operator=(const JobProcess&) = delete;

  /// Begins the call. The record must be in shared memory.
  void start(Record& record) const;
  /// Returns when the call has ended: at its return, or at waitpid(2). Throws if the process ends unexpectedly.
  void finish(Record& record, Interruption interruption);
  bool is_alive() const { return pid_ != 0; }

 private:
  bool responds_within(std::chrono::microseconds time) const;
  void reap(const Record& record);

  pid_t pid_ = 0;
  int socket_ = -1;
};

}  // namespace differential::late
