#include "base/process/process_state.h"

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a thread is being killed when the kernel has marked it so, and not for any other signal") {
  const std::string text = "Name:\tcat\nState:\tD (disk sleep)\nSigQ:\t1/31432\nSigPnd:\t";
  CHECK(shows_fatal_signal(text + "0000000000000100\nShdPnd:\t0000000000000000\n"));
  CHECK(shows_fatal_signal(text + "0000000000004100\nShdPnd:\t0000000000000000\n"));
  CHECK_FALSE(shows_fatal_signal(text + "0000000000002000\nShdPnd:\t0000000000000100\n"));
  CHECK_FALSE(shows_fatal_signal(""));
}

TEST_CASE("an exiting thread was killed if its process has a signal pending that it does not survive") {
  const auto status = [](const std::string& pending, const std::string& caught) {
    return "Name:\tjob\nSigPnd:\t0\nShdPnd:\t" + pending + "\nSigBlk:\t0\nSigIgn:\t0\nSigCgt:\t" + caught + "\n";
  };
  CHECK(shows_deadly_process_signal(status("100", "0")));  // SIGKILL
  CHECK(shows_deadly_process_signal(status("2", "0")));    // SIGINT
  CHECK_FALSE(shows_deadly_process_signal(status("2", "2")));
  CHECK_FALSE(shows_deadly_process_signal(status("10000", "0")));  // SIGCHLD
  CHECK_FALSE(shows_deadly_process_signal(status("0", "0")));
}

TEST_CASE("a process that closes its files at its end is told from others") {
  const std::string rest = " 1 2 2 0 -1 ";
  CHECK(shows_exiting("77 (sh) D" + rest + "4194564 99 0"));  // PF_EXITING among other flags
  CHECK(shows_exiting("77 (a (b) 1 2) R 3) D" + rest + "4 99 0"));
  CHECK_FALSE(shows_exiting("77 (sh) D" + rest + "4194560 99 0"));
  CHECK_FALSE(shows_exiting("77 (sh) D"));
  CHECK_FALSE(shows_exiting(""));
}

TEST_CASE("a process' fields are told from its name, whatever that is") {
  CHECK(fields_of_stat("77 (a) S 1 2)\n(b) D 9 8\n") == std::vector<std::string>{"D", "9", "8"});
  CHECK(process_stat("self").at(1) == std::to_string(getppid()));
  CHECK(process_stat("-1").empty());
}
