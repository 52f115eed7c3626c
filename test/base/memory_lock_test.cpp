#include "base/memory/memory_lock.h"

#include <chrono>
#include <functional>
#include <string>
#include <thread>
#include <vector>

#include <sys/wait.h>
#include <unistd.h>

#include "base/process/process_state.h"
#include "base/sanitizers.h"
#include "test/support/catch.h"
#include "test/support/skip.h"

using namespace corral;

namespace {

enum class LockOutcome { right, unprivileged, not_returned, not_locked_again };

std::size_t own_kibibytes(const std::string& field) {
  const std::string status = process_status("self");
  return std::stoul(status.substr(status.find(field + ":") + field.size() + 1));
}

bool becomes_true(const std::function<bool()>& condition) {
  for (int tries = 0; tries < 3000 && !condition(); ++tries)
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  return condition();
}

LockOutcome free_locked_memory() {
  constexpr std::size_t kBlocks = 512;
  constexpr std::size_t kBlockKibibytes = 64;
  if (!lock_process_memory()) return LockOutcome::unprivileged;
  std::vector<std::string> blocks(kBlocks, std::string(kBlockKibibytes << 10, 'x'));
  const std::size_t resident = own_kibibytes("RssAnon");
  const std::size_t unlocked = own_kibibytes("VmSize") - own_kibibytes("VmLck");
  // Every eighth block stays, so that free() cannot shrink the heap.
  for (std::size_t index = 0; index < kBlocks; ++index)
    if (index % 8 != 7) std::string().swap(blocks[index]);
  return_free_memory();
  if (!becomes_true([&] { return own_kibibytes("RssAnon") < resident - kBlocks * kBlockKibibytes / 2; }))
    return LockOutcome::not_returned;
  if (!becomes_true([&] { return own_kibibytes("VmSize") - own_kibibytes("VmLck") <= unlocked; }))
    return LockOutcome::not_locked_again;
  return LockOutcome::right;
}

}  // namespace

TEST_CASE("a locked process returns its free memory, and stays locked") {
  if (CORRAL_SANITIZED) return test::skip("the sanitizers have their own heap");
  const pid_t child = fork();
  if (child == 0) _exit(static_cast<int>(free_locked_memory()));
  int status = 0;
  REQUIRE(waitpid(child, &status, 0) == child);
  REQUIRE(WIFEXITED(status));
  const auto outcome = static_cast<LockOutcome>(WEXITSTATUS(status));
  if (outcome == LockOutcome::unprivileged) return test::skip("there is no CAP_IPC_LOCK");
  CHECK(outcome == LockOutcome::right);
}
