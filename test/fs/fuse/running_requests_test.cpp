#include "fs/fuse/running_requests.h"

#include <cstring>

#include <fcntl.h>

#include "test/support/catch.h"

using namespace corral;

namespace {
/// A request of a process, as the kernel sends it.
Message request_of(fuse_opcode opcode, std::uint32_t lock_type) {
  struct {
    fuse_in_header header{};
    fuse_lk_in body{};
  } bytes;
  bytes.header.opcode = opcode;
  bytes.header.pid = 1;
  bytes.body.lk.type = lock_type;
  Message::Memory memory(static_cast<std::byte*>(std::malloc(sizeof(bytes))));
  std::memcpy(memory.get(), &bytes, sizeof(bytes));
  return Message(std::move(memory), sizeof(bytes), {}, 0);
}
}  // namespace

TEST_CASE("a killed process waits for no lock, and gives back those that it has") {
  CHECK(is_cancellable(request_of(FUSE_SETLKW, F_WRLCK)));
  CHECK(is_cancellable(request_of(FUSE_SETLK, F_RDLCK)));
  CHECK_FALSE(is_cancellable(request_of(FUSE_SETLK, F_UNLCK)));
  CHECK_FALSE(is_cancellable(request_of(FUSE_SETLKW, F_UNLCK)));
  CHECK_FALSE(is_cancellable(request_of(FUSE_FLUSH, F_WRLCK)));
}
