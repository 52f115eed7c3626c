#include "fence/tool_fencer.h"

#include <algorithm>
#include <set>

#include <ifaddrs.h>

#include "base/process/host_names.h"
#include "dlm/cluster/net/address.h"
#include "fence/reservation_fencer.h"

namespace corral {

namespace {

/// A node may have another name than its host (-o node=), so its addresses count too.
bool ran_on_this_host(const cluster::Slot& slot) {
  if (slot.name == host_name().value_or("")) return true;
  ifaddrs* list = nullptr;
  if (slot.addresses.empty() || getifaddrs(&list) != 0) return false;
  std::set<cluster::Address> foreign(slot.addresses.begin(), slot.addresses.end());
  for (const ifaddrs* one = list; one != nullptr; one = one->ifa_next) {
    const int family = one->ifa_addr != nullptr ? one->ifa_addr->sa_family : AF_UNSPEC;
    if (family == AF_INET)
      foreign.erase(cluster::address_of(reinterpret_cast<const sockaddr_in*>(one->ifa_addr)->sin_addr));
    if (family == AF_INET6)
      foreign.erase(cluster::address_of(reinterpret_cast<const sockaddr_in6*>(one->ifa_addr)->sin6_addr));
  }
  freeifaddrs(list);
  return foreign.empty();
}

}  // namespace

Task<Result<std::unique_ptr<cluster::Fencer>>> make_tool_fencer(Executor& executor, cluster::ClusterArea area,
                                                                std::vector<cluster::Slot> silent) {
  Reservations* reservations = area.device().reservations();
  CHECK_INVARIANT(reservations != nullptr && reservations->shared_disks() == nullptr);
  CO_TRY(const cluster::Header header, co_await area.read_header());
  CO_TRY(const ReservationCapabilities can, co_await reservations->report_capabilities());
  CO_TRY(const RegisteredKeys keys, co_await reservations->read_keys());
  for (const cluster::Slot& slot : silent) {
    const ReservationKey key(slot.key);
    if (!keys.contains(key)) continue;
    if (slot.key != fencing_key(header.cluster, slot.member(), FencingWay::reservations))
      co_return fail(EBUSY, "{}: node {} has used the volume as a part of a disk: use the same device here",
                     area.device().name(), slot.name);
    if (ran_on_this_host(slot)) continue;
    // Another host on this I_T nexus would write under the tool's key. StorageChecker::key_of_nexus() has the same
    // test.
    const Result<> shared = co_await reservations->register_key(key, key, can.persist_through_power_loss);
    if (shared)
      co_return fail(EBUSY,
                     "{}: this host's path to the disk has the key of node {}, so it cannot fence that node: run this "
                     "on another host",
                     area.device().name(), slot.name);
    if (shared.error().code() != EBADE) co_return std::unexpected(shared.error());
  }
  static NullLogSink no_log;
  co_return std::make_unique<ReservationFencer>(executor, *reservations, can, nullptr, header.cluster, Logger(no_log));
}

}  // namespace corral
