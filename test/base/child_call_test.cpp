#include "base/process/child_call.h"

#include <array>
#include <csignal>

#include <sys/wait.h>

#include "base/file_descriptor.h"
#include "test/support/catch.h"

using namespace corral;
using namespace std::chrono_literals;

namespace {
/// A line between the test and a child.
class ChildLine {
 public:
  ChildLine() {
    std::array<int, 2> ends{};
    REQUIRE(pipe(ends.data()) == 0);
    reader_ = FileDescriptor(ends[0]);
    writer_ = FileDescriptor(ends[1]);
  }
  void send(pid_t value) const { static_cast<void>(write(writer_.get(), &value, sizeof(value))); }
  /// Returns 0 once all other processes have closed the line.
  pid_t receive() {
    writer_ = FileDescriptor();
    pid_t value = 0;
    static_cast<void>(read(reader_.get(), &value, sizeof(value)));
    return value;
  }

 private:
  FileDescriptor reader_;
  FileDescriptor writer_;
};

[[noreturn]] std::string hang_forever() {
  for (;;)
    pause();
}
}  // namespace

TEST_CASE("a child returns a result of any size") {
  const std::string result(GENERATE(0, 1, 1 << 20), '\0');
  const bool waits_for_exit = GENERATE(true, false);
  CHECK(call_in_child([&] { return std::string(result); }, {.waits_for_exit = waits_for_exit}) == result);
}

TEST_CASE("a child that has returned is reaped") {
  const Result<pid_t> child = call_in_child<pid_t>(getpid, {.limit = 60s, .detached = GENERATE(false, true)});
  REQUIRE(child);
  CHECK(*child != getpid());
  CHECK(waitpid(*child, nullptr, WNOHANG) == -1);
}

TEST_CASE("a child that dies has no result, not an empty one") {
  const auto die = [] {
    static_cast<void>(raise(SIGKILL));
    return std::string();
  };
  const Result<std::string> result = call_in_child(die, {.waits_for_exit = GENERATE(true, false)});
  REQUIRE(!result);
  CHECK(result.error().code() == ECHILD);
}

TEST_CASE("a child is killed after its limit") {
  ChildLine line;
  const Result<std::string> result = call_in_child(hang_forever, {.limit = 20ms});
  REQUIRE(!result);
  CHECK(result.error().code() == ETIMEDOUT);
  CHECK(line.receive() == 0);
}

TEST_CASE("a detached child continues after its limit") {
  ChildLine resume;
  ChildLine done;
  const auto slow = [&] {
    done.send(resume.receive());
    return std::string();
  };
  const Result<std::string> result = call_in_child(slow, {.limit = 20ms, .detached = true});
  REQUIRE(!result);
  CHECK(result.error().code() == ETIMEDOUT);
  resume.send(7);
  CHECK(done.receive() == 7);
}

TEST_CASE("a result arrives while the child's pipe stays open") {
  ChildLine end;
  // The grandchild stands for a thread in uninterruptible sleep.
  const auto leave_behind = [&end] {
    if (fork() == 0) _exit(end.receive());
    return std::string("found");
  };
  CHECK(call_in_child(leave_behind, {.limit = 60s, .waits_for_exit = false}) == "found");
}

TEST_CASE("a child dies with its caller") {
  ChildLine line;
  const auto kill_caller = [&line] {
    line.send(getpid());
    kill(getppid(), SIGKILL);
    return hang_forever();
  };
  CHECK(!call_in_child([&] { return call_in_child(kill_caller, {}).value_or(""); }, {}));
  CHECK(line.receive() != 0);
  CHECK(line.receive() == 0);
}
