#include "base/companion_process.h"

#include <csignal>
#include <initializer_list>

#include <fcntl.h>
#include <sys/prctl.h>
#include <unistd.h>

namespace corral {

int become_companion(const char* name, int descriptor) {
  constexpr int kKept = STDERR_FILENO + 1;
  prctl(PR_SET_NAME, name);
  for (int signal : {SIGINT, SIGTERM, SIGHUP, SIGQUIT})
    std::signal(signal, SIG_IGN);
  dup2(descriptor, kKept);
  close_range(kKept + 1, ~0u, 0);
  const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
  for (int standard : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
    dup2(null, standard);
  [[maybe_unused]] const int moved = chdir("/");
  return kKept;
}

}  // namespace corral
