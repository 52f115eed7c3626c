/// Starts a program for the event loop. exec(2) waits for the program's filesystem, so a thread makes that call.
#pragma once

#include <memory>
#include <string>

#include "base/async/detached_worker.h"
#include "base/async/event_loop.h"
#include "base/file_descriptor.h"
#include "base/process/process_start.h"

namespace corral {

/// Kills the program, unless start() has returned its PID. The thread ends with this object, which sends the program
/// its PR_SET_PDEATHSIG.
class ProcessLauncher {
 public:
  /// These replace those of ProcessStart. Without `output`, the program gets this process's.
  explicit ProcessLauncher(FileDescriptor input, FileDescriptor output = FileDescriptor());
  ProcessLauncher(const ProcessLauncher&) = delete;
  ProcessLauncher& operator=(const ProcessLauncher&) = delete;
  ~ProcessLauncher();

  /// Call this once. It fails with ETIMEDOUT at `due`.
  Task<Result<pid_t>> start(EventLoop& loop, std::string path, ProcessStart how, Time due);

 private:
  struct Launch;
  std::shared_ptr<Launch> launch_;
  DetachedWorker worker_;
  bool is_taken_ = false;
};

}  // namespace corral
