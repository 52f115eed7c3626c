#include "fuse/caller_syscall.h"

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

TEST_CASE("a process's memory is read where it has any") {
  const std::uint32_t number = 12345;
  const auto self = static_cast<std::uint32_t>(getpid());
  CHECK(read_memory(self, reinterpret_cast<std::uint64_t>(&number)) == number);
  CHECK_FALSE(read_memory(self, 16));
}

TEST_CASE("a process that is not there waits for nothing") {
  CHECK_FALSE(waits_for_open_file_lock(0));
}

TEST_CASE("threads of this process are known") {
  CHECK(is_of_this_process(static_cast<std::uint32_t>(gettid())));
  CHECK_FALSE(is_of_this_process(0));
  CHECK_FALSE(is_of_this_process(static_cast<std::uint32_t>(getppid())));
}

TEST_CASE("a process that appends by RWF_APPEND is told by its system call") {
  const std::string call = std::to_string(SYS_pwritev2) + " 0x3 0x7ffe8c1ff0d0 0x1 0xffffffffffffffff 0x0 ";
  CHECK(true == is_write_to_end(call + "0x10 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  CHECK(true == is_write_to_end(call + "0x12 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  CHECK(false == is_write_to_end(call + "0x2 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  CHECK(false == is_write_to_end("1 0x3 0x7ffe8c1ff0d0 0x1 0x0 0x0 0x10 0x7ffe8c1ff0c8 0x7f489ef34d1a"));
  for (const std::string& other : {std::string("-1 0x7ffe8c1ff0c8 0x7f489ef34d1a"), std::string(), call})
    CHECK(false == is_write_to_end(other));
  CHECK_FALSE(is_write_to_end("running").has_value());
}
