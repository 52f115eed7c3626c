#include "fs/mount/users/job_ending.h"

#include <chrono>
#include <cstdio>
#include <filesystem>
#include <memory>
#include <thread>

#include <fmt/format.h>

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a manager that was spared at a kill is spared when the same loss hits the job again") {
  // The sleeps outlast the test, and end the script if it fails. The test's own shell must not join the job.
  constexpr const char* kScript =
      R"(exec setsid -w sh -c 'sleep 30 & echo $$ $!; sh -c "echo \$\$; exec sleep 30" & wait')";
  // NOLINTNEXTLINE(bugprone-command-processor,cert-env33-c): the subject is what a shell does.
  const std::unique_ptr<FILE, int (*)(FILE*)> output(popen(kScript, "re"), pclose);
  REQUIRE(output);
  pid_t manager = 0;
  pid_t sibling = 0;
  std::uint32_t server = 0;
  // NOLINTNEXTLINE(bugprone-unchecked-string-to-number-conversion,cert-err34-c): the shell prints PIDs.
  REQUIRE(std::fscanf(output.get(), "%d %d %u", &manager, &sibling, &server) == 3);
  const std::optional<ProcessIdentity> identity = identify_process(server);
  REQUIRE(identity);
  const std::vector<Hit> hits{{find_job(identity.value_or(ProcessIdentity()), true), Lost::changes}};

  const JobProcesses first = end_jobs(hits);
  REQUIRE(first.members.size() == 1);
  CHECK(std::cmp_equal(first.members.front().process, server));
  while (std::filesystem::exists(fmt::format("/proc/{}", server)))
    std::this_thread::sleep_for(std::chrono::milliseconds(1));

  CHECK(find_job_processes(hits, {{server, first.seen_at}}).members.empty());
  // Had the server exited by itself, the script would build on its lost changes.
  CHECK(end_jobs(hits).members.size() == 2);
}
