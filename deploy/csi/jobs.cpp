#include "deploy/csi/jobs.h"

#include "deploy/csi/status.h"

namespace corral::csi {

void start_job(const Logger& log, Repeat repeat, std::chrono::seconds pause, std::function<Result<>()> job) {
  std::thread([log, repeat, pause, job = std::move(job)] {
    for (std::string logged;; std::this_thread::sleep_for(pause)) {
      const Result<> done = job();
      const std::string problem = done ? "" : done.error().describe();
      if (!done && problem != logged) log.warning("{}", problem);
      logged = problem;
      // A disk that was refused must not be formatted later, when its owner happens to zero it.
      if (repeat == Repeat::until_done && (done || status_of(done.error()) == Status::failed_precondition)) return;
    }
  }).detach();
}

}  // namespace corral::csi
