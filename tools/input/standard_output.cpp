#include "tools/input/standard_output.h"

#include <array>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <exception>

#include <poll.h>
#include <unistd.h>

#include "base/process/companion_process.h"

namespace corral {

namespace {

/// For the terminate handler, which takes no arguments.
struct RunningTool {
  const char* name = "";
  int failure_status = 1;
  std::terminate_handler terminate = nullptr;
} running_tool;

/// The signal does not say which descriptor is broken, but poll(2) reports POLLERR for a pipe without readers.
extern "C" void die_if_output_is_broken(int) {
  const int saved = errno;
  std::array<pollfd, 2> outputs{{{STDOUT_FILENO, 0, 0}, {STDERR_FILENO, 0, 0}}};
  if (poll(outputs.data(), outputs.size(), 0) > 0 &&
      ((outputs[0].revents | outputs[1].revents) & (POLLERR | POLLHUP)) != 0) {
    std::signal(SIGPIPE, SIG_DFL);
    std::raise(SIGPIPE);
  }
  errno = saved;
}

/// fmt::print() throws if a write fails, and a coroutine passes no exception on.
[[noreturn]] void exit_if_output_has_failed() {
  if (std::current_exception() && (std::ferror(stdout) != 0 || std::ferror(stderr) != 0)) {
    std::fprintf(stderr, "%s: cannot write the output\n", running_tool.name);
    _exit(running_tool.failure_status);
  }
  running_tool.terminate();
  std::abort();
}

}  // namespace

int run_tool(const char* name, int failure_status, const std::function<int()>& body) {
  reserve_standard_streams();
  running_tool = {name, failure_status, std::set_terminate(exit_if_output_has_failed)};
  std::signal(SIGPIPE, die_if_output_is_broken);
  const int status = body();
  if (std::fflush(stdout) == 0 && std::ferror(stdout) == 0) return status;
  std::fprintf(stderr, "%s: cannot write the output\n", name);
  return status == 0 ? failure_status : status;
}

}  // namespace corral
