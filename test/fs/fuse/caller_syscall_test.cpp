#include "fs/fuse/kernel/caller_syscall.h"

#include <string>

#include <sys/syscall.h>
#include <unistd.h>

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a process that waits for an open file description lock is told by its system call") {
  CHECK(is_wait_for_open_file_lock("72 0x3 0x26 0x7ffe8c1ff0d0 0x0 0x0 0x0 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  CHECK_FALSE(is_wait_for_open_file_lock("72 0x26 0x7 0x7ffe8c1ff0d0 0x0 0x0 0x0 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  CHECK_FALSE(is_wait_for_open_file_lock("72 0x3 0x126 0x7ffe8c1ff0d0 0x0 0x0 0x0 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  for (const char* other : {"", "running", "-1 0x7ffe8c1ff0c8 0x7f489ef34d1a", "72", "72 0x3", "72 three 0x26"})
    CHECK_FALSE(is_wait_for_open_file_lock(other));
}

TEST_CASE("any wait outside FUSE proves that a thread has applied its reply") {
  for (const char* wait : {"hrtimer_nanosleep", "wait_woken", "poll_schedule_timeout.constprop.0"}) {
    CHECK(is_wait_outside_fuse(wait, "45 0x3 0x7ffe8c1ff0d0 0x1 0x0 0x0 0x0 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
    CHECK(is_wait_outside_fuse(wait, ""));
    CHECK_FALSE(is_wait_outside_fuse(wait, "running"));
    CHECK_FALSE(is_wait_outside_fuse(wait, std::to_string(SYS_getdents64) + " 0x3 0x1 0x1 0x0 0x0 0x0 0x1 0x1"));
  }
  for (const char* other : {"", "0", "request_wait_answer", "__fuse_simple_request", "handle_userfault"})
    CHECK_FALSE(is_wait_outside_fuse(other, ""));
  CHECK_FALSE(sleeps_outside_fuse(static_cast<std::uint32_t>(gettid())));
}

TEST_CASE("a process's memory is read where it has any") {
  const std::uint32_t number = 12345;
  const auto self = static_cast<std::uint32_t>(getpid());
  CHECK(read_memory(self, reinterpret_cast<std::uint64_t>(&number)) == number);
  CHECK_FALSE(read_memory(self, 16));
}

TEST_CASE("a process that is not there waits for nothing") {
  CHECK_FALSE(waits_for_open_file_lock(0));
}
