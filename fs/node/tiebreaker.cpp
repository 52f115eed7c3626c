#include "fs/node/tiebreaker.h"

#include <sys/stat.h>

namespace corral {

/// The event loop must not touch a filesystem that can hang, so the name is in /run, and a link is not followed.
std::string find_tiebreaker() {
  constexpr const char* kPath = "/run/corral/tiebreaker";
  struct stat status{};
  return lstat(kPath, &status) == 0 ? kPath : "";
}

Task<void> follow_tiebreaker(Executor& executor, ProgramRunner& programs, std::string path,
                             std::function<void(bool)> tell, Logger log) {
  constexpr Duration kInterval = std::chrono::seconds(1);
  constexpr Duration kTimeLimit = std::chrono::seconds(2);
  for (bool yields = false;;) {
    const Time next = executor.now() + kInterval;
    const Result<ProgramRun> run = co_await programs.run(path, "", kTimeLimit, {});
    if (const bool failed = !run || run->exit_status != 0; failed != yields) {
      yields = failed;
      tell(yields);
      if (!run)
        log.warning("this node loses a tie: {}", run.error().describe());
      else if (failed)
        log.warning("this node loses a tie: {} has exit status {}: {}", path, run->exit_status,
                    run->output.substr(0, run->output.find('\n')));
      else
        log.info("{} succeeds again", path);
    }
    co_await executor.sleep_until(next);
  }
}

}  // namespace corral
