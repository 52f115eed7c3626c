#include "deploy/csi/upkeep.h"

#include <chrono>

#include "deploy/csi/blank_disk.h"
#include "deploy/csi/claim_users.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/evictions.h"
#include "deploy/csi/jobs.h"

namespace corral::csi {

void start_upkeep(Driver& driver, SharedVolume& volume, const UpkeepOptions& options) {
  using std::chrono::seconds;
  Ownership& ownership = driver.ownerships.at(volume.settings().name);
  StallWatch& stalls = driver.stalls.at(volume.settings().name);
  const Logger& log = volume.log();
  start_job(log, Repeat::always, seconds(1), [&ownership] { return ownership.reconcile(); });
  start_job(log, Repeat::always, seconds(1), [&stalls] { return stalls.look(); });
  if (volume.settings().format_on == driver.node)
    start_job(log, Repeat::until_done, seconds(10),
              [&volume] { return format_if_blank(volume.host(), volume.settings(), volume.log()); });
  if (options.upgrade_mounts)
    start_job(log, Repeat::until_done, seconds(300), [&volume] { return volume.upgrade_mount(); });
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
  start_job(log, Repeat::always, std::chrono::hours(1),
            [&volume, pods = options.kubelet_directory + "/pods"] -> Result<> {
              if (!top_mount_on(volume.mount_point())) return {};
              TRY(const Evictions evictions, Evictions::open(volume));
              return evictions.collect_garbage(pods);
            });
}

}  // namespace corral::csi
