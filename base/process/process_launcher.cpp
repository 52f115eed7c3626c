#include "base/process/process_launcher.h"

#include <csignal>
#include <utility>

#include <sys/eventfd.h>
#include <sys/wait.h>

#include "base/async/sync.h"

namespace corral {

struct ProcessLauncher::Launch {
  void start(const std::string& path, ProcessStart how) {
    how.input = input.get();
    if (output) how.output = output.get();
    how.starting = &starting;
    child = start_process(path, how);
    input = FileDescriptor();
    output = FileDescriptor();
    is_over = true;
    eventfd_write(over.get(), 1);
  }

  FileDescriptor input;
  FileDescriptor output;
  FileDescriptor over{eventfd(0, EFD_CLOEXEC)};
  std::atomic<pid_t> starting = 0;
  std::atomic<bool> is_over = false;
  Result<pid_t> child = 0;
};

ProcessLauncher::ProcessLauncher(FileDescriptor input, FileDescriptor output) : launch_(std::make_shared<Launch>()) {
  launch_->input = std::move(input);
  launch_->output = std::move(output);
}

ProcessLauncher::~ProcessLauncher() {
  if (is_taken_) return;
  if (const pid_t starting = launch_->starting; starting != 0) kill(starting, SIGKILL);
  worker_.post([launch = launch_] {
    const pid_t child = launch->child.value_or(0);
    if (child == 0) return;
    kill(-child, SIGKILL);
    waitpid(child, nullptr, 0);
  });
}

Task<Result<pid_t>> ProcessLauncher::start(EventLoop& loop, std::string path, ProcessStart how, Time due) {
  Event over(loop.executor());
  CO_TRY(const auto watch, loop.watch_readable(launch_->over.get(), [&over] {
    over.set();
    return EventLoop::Drained::all;
  }));
  worker_.post([launch = launch_, path, how] { launch->start(path, how); });
  static_cast<void>(co_await over.wait_until(due));
  if (!launch_->is_over)
    co_return fail(ETIMEDOUT, "{}: did not start in time; its filesystem may hang, or the host refuses a thread", path);
  is_taken_ = true;
  co_return launch_->child;
}

}  // namespace corral
