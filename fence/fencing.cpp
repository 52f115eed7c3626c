#include "fence/fencing.h"

#include "fence/agent_fencer.h"
#include "fence/life_fencer.h"
#include "fence/manual_fencer.h"
#include "fence/part_fencer.h"
#include "fence/reservation_fencer.h"
#include "fence/watchdog_fencer.h"

namespace corral {

using cluster::FencePolicy;

namespace {
using Chosen = std::unique_ptr<cluster::Fencer>;

constexpr const char* kNoReservations =
    "it has no persistent reservations of type \"write exclusive, registrants only\"";

/// EOPNOTSUPP, with the reason, where the disk cannot fence.
Task<Result<Chosen>> fencer_on(Reservations& reservations, FencingParts& parts, cluster::Uuid cluster) {
  if (SharedDisks* disks = reservations.shared_disks()) {
    auto fencer = std::make_unique<PartFencer>(parts.executor, *disks, parts.area, &parts.writes, cluster, parts.log);
    CO_TRY_VOID(co_await fencer->check());
    co_return Chosen(std::move(fencer));
  }
  CO_TRY(const ReservationCapabilities can, co_await reservations.report_capabilities());
  if (!can.write_exclusive_registrants_only) co_return fail(EOPNOTSUPP, "{}", kNoReservations);
  co_return Chosen(
      std::make_unique<ReservationFencer>(parts.executor, reservations, can, &parts.writes, cluster, parts.log));
}

Task<Result<Chosen>> reservation_fencer(FencingParts parts, cluster::Uuid cluster) {
  Device& device = parts.area.device();
  std::string reason = kNoReservations;
  if (Reservations* reservations = device.reservations()) {
    Result<Chosen> fencer = co_await fencer_on(*reservations, parts, cluster);
    if (fencer || fencer.error().code() != EOPNOTSUPP) co_return fencer;
    if (reservations->shared_disks() != nullptr) reason = fencer.error().describe();
  }
  co_return fail(EOPNOTSUPP,
                 "{}: a failed node could not be fenced from this disk: {}, and it is not an image file on a local "
                 "filesystem; use a disk with reservations, a fence agent (corral config set {} fence agent:NAME), "
                 "watchdogs (corral config set {} fence watchdog) or manual fencing (corral config set {} fence "
                 "manual), or mount it on one node only (-o lockproto=lock_nolock)",
                 device.name(), reason, device.name(), device.name(), device.name());
}
}  // namespace

Task<Result<Chosen>> choose_fencer(FencingParts parts, cluster::Header header) {
  if (LifeLocks* locks = parts.area.device().life_locks())
    co_return Chosen(std::make_unique<LifeFencer>(*locks, header.cluster));
  switch (header.settings.fence) {
    case FencePolicy::scsi_pr:
      break;
    case FencePolicy::agent: {
      CO_TRY(std::string program, co_await find_fence_agent(parts.programs, header.settings.fence_agent));
      co_return Chosen(std::make_unique<AgentFencer>(std::move(parts), std::move(header), std::move(program)));
    }
    case FencePolicy::watchdog:
      CO_TRY_VOID(parts.watchdog.start(cluster::Timing::of(header.settings).watchdog));
      co_return Chosen(std::make_unique<WatchdogFencer>(std::move(parts), header));
    case FencePolicy::manual:
      co_return Chosen(std::make_unique<ManualFencer>(std::move(parts), header.cluster));
  }
  co_return co_await reservation_fencer(std::move(parts), header.cluster);
}

}  // namespace corral
