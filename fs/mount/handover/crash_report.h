/// What the mount process does when it crashes. It records a backtrace, and then dies without a core dump. A supervised
/// cluster node leaves the backtrace in shared memory, for its successor to report. Any other process logs it.
#pragma once

#include <string>

#include "base/memory/shared_memory.h"
#include "fs/mount/handover/process_exec.h"

namespace corral {

/// Call this on the main thread. The log line goes to standard error, and also to syslog if that is wanted.
void handle_fatal_signals(bool logs_to_syslog);

class CrashReport {
 public:
  static Result<CrashReport> create();
  static Result<CrashReport> open(FileDescriptor file);
  CrashReport(CrashReport&&) = default;
  ~CrashReport();
  int descriptor() const { return memory_.descriptor(); }

  /// The fatal signal that the last process has caught, or 0. SIGKILL cannot be caught.
  int signal() const;
  /// Offsets in the program file, as addr2line(1) takes them, innermost first. Empty if there is no signal().
  std::string backtrace() const;
  /// Clears the report, and records a crash of this process for as long as this object exists.
  void start_recording() const;

 private:
  explicit CrashReport(SharedMemory memory) : memory_(std::move(memory)) {}
  SharedMemory memory_;
};

/// Until it is called with null, a crash of this process runs that program instead.
void exec_on_crash(const ProcessExec* exec);

}  // namespace corral
