#include "base/companion_process.h"

#include <algorithm>
#include <csignal>
#include <initializer_list>

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

namespace corral {

void close_descriptors(unsigned first, unsigned last) {
  if (first > last || close_range(first, last, 0) == 0) return;
  // Some hosts have a limit of 2^30. The kernel gives out the lowest free number, so no descriptor is that high.
  constexpr rlim_t kMostDescriptors = 1U << 20;
  rlimit limit{.rlim_cur = 0, .rlim_max = kMostDescriptors};
  getrlimit(RLIMIT_NOFILE, &limit);
  const rlim_t end = std::min({limit.rlim_max, kMostDescriptors, rlim_t{last} + 1});
  for (rlim_t descriptor = first; descriptor < end; ++descriptor)
    close(static_cast<int>(descriptor));
}

int become_companion(const char* name, int descriptor) {
  constexpr int kKept = STDERR_FILENO + 1;
  prctl(PR_SET_NAME, name);
  for (int signal : {SIGINT, SIGTERM, SIGHUP, SIGQUIT})
    std::signal(signal, SIG_IGN);
  dup2(descriptor, kKept);
  close_descriptors(kKept + 1, ~0U);
  const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
  for (int standard : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
    dup2(null, standard);
  [[maybe_unused]] const int moved = chdir("/");
  return kKept;
}

}  // namespace corral
