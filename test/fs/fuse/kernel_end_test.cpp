#include "fs/fuse/kernel/kernel_end.h"

#include <array>
#include <cstring>

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/support/catch.h"

namespace corral {
namespace {

long page_faults_to_write(const iovec& buffer) {
  rusage before{};
  rusage after{};
  getrusage(RUSAGE_THREAD, &before);
  std::memset(buffer.iov_base, 1, buffer.iov_len);
  getrusage(RUSAGE_THREAD, &after);
  return after.ru_minflt - before.ru_minflt;
}

void fork_and_wait() {
  const pid_t child = fork();
  if (child == 0) _exit(0);
  REQUIRE(waitpid(child, nullptr, 0) == child);
}

TEST_CASE("a supervised process receives requests into pages that need no fault") {
  constexpr long kPages = 256;
  const auto bytes = static_cast<std::size_t>(kPages * getpagesize());
  EventLoop loop;
  const FuseDevice device(loop, FileDescriptor(open("/dev/null", O_RDONLY | O_CLOEXEC)),
                          RequestsInFlight::create().value());
  void* memory = mmap(nullptr, 2 * bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  REQUIRE(memory != MAP_FAILED);
  madvise(memory, 2 * bytes, MADV_NOHUGEPAGE);
  std::array<std::byte, sizeof(fuse_in_header) + sizeof(fuse_write_in)> head{};
  const auto faults_after_receiving = [&](std::size_t offset) {
    const std::array<iovec, 2> parts{{{head.data(), head.size()}, {static_cast<char*>(memory) + offset, bytes}}};
    REQUIRE(device.receive(parts) == 0);
    return page_faults_to_write(parts[1]);
  };

  // A sanitizer's shadow memory has faults of its own.
  CHECK(faults_after_receiving(0) < kPages / 2);
  CHECK(faults_after_receiving(bytes) < kPages / 2);
  fork_and_wait();
  CHECK(faults_after_receiving(bytes) < kPages / 2);
  munmap(memory, 2 * bytes);
}

}  // namespace
}  // namespace corral
