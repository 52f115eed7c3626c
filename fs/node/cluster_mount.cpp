#include "fs/node/cluster_mount.h"

#include <algorithm>
#include <array>

#include <arpa/inet.h>
#include <netinet/in.h>
#include <unistd.h>

#include "base/check.h"
#include "base/disk/device_identity.h"
#include "base/process/host_names.h"
#include "dlm/cluster/access/device_change.h"
#include "dlm/cluster/membership/clock_difference.h"
#include "dlm/cluster/net/address.h"
#include "fence/agent_fencer.h"
#include "fence/probe_writer.h"
#include "fence/storage_check.h"
#include "fs/node/host_addresses.h"
#include "fs/node/mapping_check.h"
#include "fs/node/recovery_hook.h"
#include "fs/node/tiebreaker.h"
#include "journal/offline/journals.h"

namespace corral {

using cluster::Address;
using cluster::address_of;
using cluster::ClusterArea;
using cluster::Header;
using cluster::NodeOptions;
using cluster::TlsLinks;

namespace {
Result<NodeOptions> options_of(const NodeSettings& settings, std::uint32_t journals, Incarnation incarnation) {
  NodeOptions options{
      .name = settings.name, .journals = journals, .incarnation = incarnation, .outlasted = settings.maps_files};
  if (options.name.empty()) {
    const Result<std::string> name = host_name();
    if (!name) return fail(name.error().code(), "{}; give one with -o node=", name.error().message());
    options.name = *name;
  }
  if (!cluster::is_valid_node_name(options.name))
    return fail(EINVAL,
                "\"{}\" is not a valid node name: use 1 to 64 printable ASCII characters without spaces (-o node=)",
                options.name);
  if (settings.addresses.empty()) {
    TRY(options.addresses, addresses_of_host());
  } else {
    TRY(options.addresses, parse_addresses(settings.addresses));
  }
  return options;
}

/// Whether this disk is the one that the nodes in its slots use, and no copy of it.
Task<Result<>> check_is_original(Executor& executor, cluster::CloneDetector& clone_detector, ClusterArea area) {
  CO_TRY(const std::vector<std::string> elsewhere,
         co_await cluster::find_nodes_elsewhere(executor, clone_detector, area));
  if (elsewhere.empty()) co_return Result<>{};
  const std::string& device = area.device().name();
  co_return fail(EBUSY,
                 "{}: a copy of the disk on which {} work{}: mount that disk instead, or unmount it everywhere first; "
                 "to use the copy beside it, {}",
                 device, cluster::describe_nodes(elsewhere), elsewhere.size() == 1 ? "s" : "",
                 cluster::advice_for_copy(device));
}

/// Another volume of this host may have the cluster's port. Peers read this node's port from its slot, so any will do;
/// the next ones are tried in order, so that a firewall can allow them.
Result<std::unique_ptr<TlsLinks>> listen_for_peers(EventLoop& loop, const Header& header, std::uint16_t given,
                                                   const Logger& log) {
  constexpr unsigned kPortsTried = 16;
  const std::uint16_t first = given != 0 ? given : header.settings.port;
  const unsigned last = given != 0 ? given : std::min(first + kPortsTried - 1, 65535u);
  for (std::uint16_t port = first;; ++port) {
    auto links = TlsLinks::listen(loop, {.cluster = header.cluster, .secret = header.secret, .port = port}, log);
    if (links && port != first) log.warning("TCP port {} is in use on this host; listening on port {}", first, port);
    if (links || links.error().code() != EADDRINUSE || port == last) return links;
  }
}
}  // namespace

Result<std::vector<Address>> parse_addresses(const std::vector<std::string>& texts) {
  std::vector<Address> addresses;
  for (const std::string& text : texts) {
    in_addr four{};
    in6_addr six{};
    if (inet_pton(AF_INET, text.c_str(), &four) == 1) {
      addresses.push_back(address_of(four));
    } else if (inet_pton(AF_INET6, text.c_str(), &six) == 1) {
      addresses.push_back(address_of(six));
    } else {
      return fail(EINVAL, "\"{}\" is not an IPv4 or IPv6 address", text);
    }
  }
  if (addresses.size() > cluster::kMostAddresses)
    return fail(EINVAL, "a node has at most {} addresses", cluster::kMostAddresses);
  return addresses;
}

void ClusterMount::check_health(Executor& executor, const cluster::HealthSettings& settings, const Logger& log) {
  const auto standing = std::make_shared<NodeStanding>();
  health_runs_ = std::make_unique<Scope>(executor);
  if (std::string tiebreaker = find_tiebreaker(); !tiebreaker.empty()) {
    auto tell_tie = [standing, node = node_.get()](bool yields) {
      standing->yields_ties = yields;
      node->set_health(standing->health());
    };
    health_runs_->spawn(follow_tiebreaker(executor, *programs_, std::move(tiebreaker), tell_tie, log));
  }
  auto tell = [standing, node = node_.get()](std::uint8_t health) {
    standing->checked_health = health;
    node->set_health(standing->health());
  };
  health_ = std::make_unique<HealthCheck>(executor, *programs_, settings, tell, log);
  health_runs_->spawn(health_->run());
}

void ClusterMount::report_displaced_member() {
  CHECK_INVARIANT(arrival_.has_value());
  const cluster::Membership* membership = node_->membership();
  if (membership == nullptr || !node_->events().on_sight) return;
  const std::optional<cluster::Slot>& before = arrival_->slots[node_->self().node.value].slot;
  if (!before || before->state != cluster::SlotState::member || before->member() != membership->core().node().displaced)
    return;
  constexpr auto kCause = cluster::FailureCause::silent;
  node_->events().on_sight(describe_event("node-lost", before->member(), before->name, node_->name(),
                                          std::string(cluster::describe_cause(kCause)), {.cause = kCause}));
}

/// Only a member writes the header, because a reserved disk refuses the write of a node that has not registered.
Task<void> ClusterMount::report_device_change(WallTime now, Logger log) {
  CHECK_INVARIANT(arrival_.has_value());
  const Arrival arrival = *std::exchange(arrival_, std::nullopt);
  const std::string& device = arrival.area.device().name();
  auto read = co_await arrival.area.read_header_and_view();
  if (!read || !read->header || !read->view) {
    log.warning("{}: cannot read the cluster area, so a change of device would not be noticed", device);
    co_return;
  }
  Header& header = *read->header;
  if (header.device_changed_ms == 0) {
    if (!cluster::has_changed_device(arrival.slots, read->view->view, arrival.name, arrival.device)) co_return;
    header.device_changed_ms = std::max<std::int64_t>(cluster::milliseconds_of(now), 1);
    // EBUSY: another node that has joined at the same time has recorded it.
    if (const auto written = co_await arrival.area.write_header(header); !written && written.error().code() != EBUSY)
      log.warning("{}: cannot record the change of device: {}", device, written.error().describe());
  }
  const std::string text = cluster::describe_device_change(header.device_changed_ms, device);
  log.warning("{}: {}", device, text);
  node_->events().report_own_event("device-changed", text);
}

Task<Result<std::unique_ptr<ClusterMount>>> ClusterMount::prepare(EventLoop& loop, NodeDevices& devices,
                                                                  Watchdog& watchdog, NodeSettings settings,
                                                                  LogSink& log, std::uint64_t random_seed,
                                                                  FileDescriptor listener, Device* layout) {
  Device& device = devices.area;
  // The geometry is read once, so a node that waited here for its first heartbeat would wait for ever.
  if (device.geometry().read_only)
    co_return fail_device(EROFS,
                          "{}: the disk is write-protected, and a node must write its heartbeat; lift the protection "
                          "at the storage, then rescan the kernel's SCSI devices",
                          device.name());
  CO_TRY_VOID(co_await devices.identity.watch(scsi_disks_under(loop, device.name())));
  CO_TRY(VolumeReader volume, co_await VolumeReader::open(layout != nullptr ? *layout : device));
  auto found = co_await ClusterArea::find(volume);
  if (!found && found.error().code() == ENOENT)
    co_return fail(ENOENT, "{}: the volume has no cluster area; unmount it everywhere, and run \"corral adopt {}\"",
                   device.name(), device.name());
  if (!found) co_return std::unexpected(found.error());
  CO_TRY(Header header, co_await found->read_header());
  ClusterArea area(device, found->offset_bytes());
  CO_TRY(const std::uint32_t journals, co_await count_journals(volume));
  Random random(random_seed);
  std::unique_ptr<ClusterMount> mount(new ClusterMount);
  Logger logger(log);
  CO_TRY(NodeOptions options, options_of(settings, journals, cluster::new_incarnation(loop.clock().wall(), random)));
  if (std::ranges::find(header.expelled, options.name) != header.expelled.end())
    co_return std::unexpected(cluster::expelled(options.name).within(device.name()));
  options.device = device_identity(device.name());
  CO_TRY(options.mapping, co_await watch_mapping(loop, devices.mapping, volume, area, options.device, logger));
  mount->clone_detector_ = std::make_unique<cluster::TlsCloneDetector>(loop, header);
  // Before anything is written: what a node leaves behind on a disk, a reservation for instance, would be in the way
  // when the copy is made a volume of its own.
  if (!listener) {
    CO_TRY_VOID(co_await check_is_original(loop.executor(), *mount->clone_detector_, area));
    CO_TRY(std::vector<cluster::FoundSlot> slots, co_await area.read_slots(cluster::kSlots));
    mount->arrival_ = {.area = area, .slots = std::move(slots), .name = options.name, .device = options.device};
  }
  mount->programs_ = std::make_unique<SpawnedPrograms>(loop);
  const FencingParts parts{loop.executor(),         area,         devices.writes, *mount->programs_, watchdog,
                           *mount->clone_detector_, options.name, logger};
  // A node that could not fence does not join. One that takes over in an upgrade is a member already.
  if (!listener) CO_TRY_VOID(co_await check_fence_agent(*mount->programs_, device, header.settings));
  CO_TRY(mount->fencer_, co_await choose_fencer(parts, header));
  if (!listener)
    CO_TRY_VOID(co_await check_storage(parts, {header, journals, random.next(), probe_writer_for(loop, device)}));
  devices.paths.watch(logger);
  CO_TRY(mount->links_, listener ? TlsLinks::inherit(loop, {.cluster = header.cluster, .secret = header.secret}, logger,
                                                     std::move(listener))
                                 : listen_for_peers(loop, header, settings.port, logger));
  options.port = mount->links_->port();
  mount->links_->read_slot = [where = area](NodeId slot) { return where.read_slot(slot); };
  mount->node_ = std::make_unique<ClusterNode>(
      ClusterNode::Environment{loop.executor(), devices.volume, devices.writes, devices.retries, devices.scheduled,
                               devices.snapshots, *mount->links_, *mount->fencer_, log},
      area, header, options, random);
  mount->links_->on_absence_note = std::bind_front(&AbsentNodes::add, &mount->node_->absent_nodes());
  if (options.mapping.digest != 0)
    mount->node_->mapping_to_keep = [&loop, &device, logger](bool node_lost) {
      return find_mapping_to_keep(loop, device, node_lost, logger);
    };
  if (!settings.recovery_hook.path.empty())
    mount->node_->recovery_hook = [programs = mount->programs_.get(), hook = settings.recovery_hook, logger](
                                      std::string dead, std::string json) {
      return run_recovery_hook(*programs, hook, std::move(dead), std::move(json), logger);
    };
  mount->check_health(loop.executor(), header.settings.health, logger);
  if (settings.addresses.empty()) {
    mount->addresses_ = std::make_unique<AddressWatch>(
        loop, options.addresses, std::bind_front(&ClusterNode::set_addresses, mount->node_.get()), logger);
    if (const Result<> watching = mount->addresses_->start(); !watching)
      logger.warning("{}; mount again after they change", watching.error().describe());
  }
  co_return std::move(mount);
}

}  // namespace corral
