#include "deploy/csi/upkeep.h"

#include <chrono>
#include <functional>
#include <thread>

#include "deploy/csi/blank_disk.h"
#include "deploy/csi/claim_users.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/status.h"

namespace corral::csi {

namespace {

enum class Repeat { always, until_done };

/// Each job has its own thread, because each may block for any time. An error is logged when it first appears.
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

}  // namespace

void start_upkeep(SharedVolume& volume, Ownership& ownership, bool format, bool upgrade) {
  using std::chrono::seconds;
  const Logger& log = volume.log();
  start_job(log, Repeat::always, seconds(1), [&ownership] { return ownership.reconcile(); });
  if (format)
    start_job(log, Repeat::until_done, seconds(10),
              [&volume] { return format_if_blank(volume.host(), volume.settings(), volume.log()); });
  if (upgrade) start_job(log, Repeat::until_done, seconds(300), [&volume] { return volume.upgrade_mount(); });
  if (!volume.settings().failure_timeout.empty())
    start_job(log, Repeat::always, seconds(2), [&volume] { return volume.apply_failure_timeout(); });
  start_job(log, Repeat::always, seconds(2), [&volume] { return volume.check_release(); });
  start_job(log, Repeat::always, seconds(2), [&volume] { return volume.keep_spare_journals(); });
  start_job(log, Repeat::always, seconds(60), [&volume, &ownership, done = false]() mutable -> Result<> {
    if (done || !top_mount_on(volume.mount_point())) return {};
    // This enters the claims that are mounted, but were not on record.
    TRY_VOID(ownership.reconcile());
    TRY(const auto published, PublishedClaims::lock(volume.published_directory(), PublishedClaims::Wait::yes));
    TRY_VOID(remove_stale_uses(volume, published));
    done = true;
    return {};
  });
  start_job(log, Repeat::always, seconds(60), [&volume]() -> Result<> {
    if (!volume.leads()) return {};
    TRY(const Claims claims, Claims::open(volume));
    return claims.collect_garbage();
  });
}

}  // namespace corral::csi
