#include "base/process/companion_process.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <csignal>
#include <initializer_list>
#include <string_view>
#include <utility>

#include <dirent.h>
#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

namespace corral {

namespace {
/// Returns false if /proc cannot list the descriptors. An entry's position is its number, so a close does not make the
/// listing skip one (proc_readfd_common() in fs/proc/fd.c).
bool close_listed_descriptors(unsigned first, unsigned last) {
  const int listing = open("/proc/thread-self/fd", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (listing < 0) return false;
  alignas(dirent64) std::array<char, 1024> entries{};
  ssize_t length = getdents64(listing, entries.data(), entries.size());
  for (; length > 0; length = getdents64(listing, entries.data(), entries.size())) {
    for (ssize_t offset = 0; offset < length;) {
      const auto* entry = reinterpret_cast<const dirent64*>(entries.data() + offset);
      offset += entry->d_reclen;
      const std::string_view name(entry->d_name);
      int descriptor = -1;
      std::from_chars(name.begin(), name.end(), descriptor);
      if (descriptor != listing && std::cmp_greater_equal(descriptor, first) && std::cmp_less_equal(descriptor, last))
        close(descriptor);
    }
  }
  close(listing);
  return length == 0;
}
}  // namespace

void close_descriptors(unsigned first, unsigned last) {
  if (first > last || close_range(first, last, 0) == 0 || close_listed_descriptors(first, last)) return;
  // Some hosts have a limit of 2^30, and so many calls would take minutes. This is the default of fs.nr_open.
  constexpr rlim_t kMostDescriptors = 1U << 20;
  rlimit limit{.rlim_cur = 0, .rlim_max = kMostDescriptors};
  getrlimit(RLIMIT_NOFILE, &limit);
  const rlim_t end = std::min({limit.rlim_max, kMostDescriptors, rlim_t{last} + 1});
  for (rlim_t descriptor = first; descriptor < end; ++descriptor)
    close(static_cast<int>(descriptor));
}

void reserve_standard_streams() {
  int opened = 0;
  while (opened >= 0 && opened <= STDERR_FILENO)
    opened = open("/", O_PATH);
  if (opened >= 0) close(opened);
}

void silence_standard_streams() {
  const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
  for (int standard : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
    dup2(null, standard);
  if (null > STDERR_FILENO) close(null);
}

int become_companion(const char* name, int descriptor) {
  constexpr int kKept = STDERR_FILENO + 1;
  prctl(PR_SET_NAME, name);
  for (int signal : {SIGINT, SIGTERM, SIGHUP, SIGQUIT})
    std::signal(signal, SIG_IGN);
  dup2(descriptor, kKept);
  close_descriptors(kKept + 1, ~0U);
  silence_standard_streams();
  [[maybe_unused]] const int moved = chdir("/");
  return kKept;
}

}  // namespace corral
