/// Measures contended fcntl locks: lock_workload FILE SECONDS PROCESSES.
///
/// It locks the next of PROCESSES + 1 bytes and releases the last, in a circle, as Samba's ping_pong does. Each
/// process, perhaps on another node, can only advance when the one ahead of it does. Prints this process's locks per
/// second.
#include <cerrno>
#include <chrono>
#include <cstdlib>
#include <cstring>

#include <fcntl.h>
#include <fmt/format.h>
#include <unistd.h>

namespace {

int file = -1;

[[noreturn]] void give_up(const char* what) {
  fmt::print(stderr, "lock_workload: {}: {}\n", what, std::strerror(errno));
  std::exit(1);
}

void lock(long byte, bool locked) {
  struct flock wanted{};
  wanted.l_type = static_cast<short>(locked ? F_WRLCK : F_UNLCK);
  wanted.l_whence = SEEK_SET;
  wanted.l_start = byte;
  wanted.l_len = 1;
  if (fcntl(file, F_SETLKW, &wanted) != 0) give_up("fcntl");
}

}  // namespace

int main(int argc, char** argv) {
  if (argc != 4) {
    fmt::print(stderr, "usage: lock_workload FILE SECONDS PROCESSES\n");
    return 2;
  }
  file = open(argv[1], O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  if (file < 0) give_up(argv[1]);
  const std::chrono::duration<double> enough(std::atof(argv[2]));
  const long bytes = std::atol(argv[3]) + 1;
  const auto begin = std::chrono::steady_clock::now();
  std::chrono::duration<double> took{};
  long count = 0;
  lock(0, true);
  for (; took < enough; took = std::chrono::steady_clock::now() - begin) {
    lock((count + 1) % bytes, true);
    lock(count % bytes, false);
    ++count;
  }
  fmt::print("{:.0f}\n", static_cast<double>(count) / took.count());
  return 0;
}
