#include "tools/doctor/disk_checks.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <functional>

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include "base/counted.h"
#include "base/disk/block_geometry.h"
#include "base/disk/dm/underlying_disks.h"
#include "base/disk/iscsi/iscsi_name.h"
#include "base/disk/open_device.h"
#include "base/file_descriptor.h"
#include "base/host_watchdog.h"
#include "base/log.h"
#include "base/random.h"
#include "dlm/cluster/access/volume_gate.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/area/differences.h"
#include "dlm/cluster/area/observation.h"
#include "dlm/cluster/membership/clock_difference.h"
#include "dlm/cluster/membership/membership_message.h"
#include "dlm/cluster/membership/membership_warnings.h"
#include "dlm/cluster/program_version.h"
#include "fence/agent_fencer.h"
#include "fence/disk_fencing.h"
#include "journal/log_head.h"
#include "journal/offline/journals.h"
#include "journal/offline/recorded_damage.h"
#include "journal/offline/volume_size.h"
#include "tools/adopt/group_blocks.h"
#include "tools/doctor/checksum_check.h"
#include "tools/doctor/host_checks.h"

namespace corral::doctor {

namespace {

constexpr std::string_view kLockCorral = "lock_corral";
/// Clocks that are further apart than this are not kept right.
constexpr std::int64_t kClockTolerance_s = 3;

const char* kind_of(Device& device) {
  if (!names_path(device.name())) return "an iSCSI LUN";
  return device.life_locks() != nullptr ? "an image file" : "a kernel block device";
}

/// The advice for a device that cannot be opened.
std::string advice_for(const Error& error, const std::string& device) {
  if (error.code() == EACCES || error.code() == EPERM)
    return names_path(device) || geteuid() != 0
               ? "run this as root"
               : "the CHAP user or secret is wrong, or the target's ACL rejects this initiator";
  if (error.code() == ENOENT || error.code() == ENXIO || error.code() == ENODEV)
    return names_path(device) ? "lsblk shows the disks that this host sees"
                              : "iscsi-ls iscsi://HOST (libiscsi-bin) shows the target's names and LUNs";
  if (error.code() == ECONNREFUSED || error.code() == ETIMEDOUT || error.code() == EHOSTUNREACH)
    return "check that the target is running, that the port is right, and that no firewall blocks it";
  return "check the kernel log and the storage";
}

/// A KernelDevice always assumes a cache, so the kernel is asked.
bool has_write_cache(const Device& device) {
  if (!names_path(device.name())) return device.geometry().volatile_write_cache;
  const FileDescriptor file(open(device.name().c_str(), O_RDONLY | O_CLOEXEC));
  return read_geometry(file.get(), device.name()).value_or(DeviceGeometry()).volatile_write_cache;
}

class DiskLook {
 public:
  DiskLook(Executor& executor, Device& device, Findings& findings)
      : executor_(executor), device_(device), findings_(findings) {}

  Task<std::optional<ClusterFacts>> run();

 private:
  void look_at_geometry();
  void look_at_blocks(const VolumeReader& volume);
  Task<void> look_at_size(const VolumeReader& volume);
  Task<void> look_at_damage(const VolumeReader& volume);
  Task<std::optional<ClusterFacts>> look_at_cluster(const VolumeReader& volume);
  Task<void> look_at_journals(const VolumeReader& volume, std::optional<std::size_t> slots_in_use);

  Executor& executor_;
  Device& device_;
  Findings& findings_;
};

void DiskLook::look_at_geometry() {
  const DeviceGeometry& geometry = device_.geometry();
  findings_.good("device", fmt::format("{} is {} of {} bytes, with sectors of {} bytes (physical {})", device_.name(),
                                       kind_of(device_), geometry.size_bytes, geometry.sector_bytes,
                                       geometry.physical_sector_bytes));
  // It was opened for reading, so its geometry does not tell.
  if (names_path(device_.name()) && access(device_.name().c_str(), W_OK) != 0)
    findings_.problem("read only", fmt::format("{} is not writable: {}", device_.name(), std::strerror(errno)),
                      "blockdev --setrw, the storage's setting, or the file's mode");
  if (geometry.alignment_offset_bytes != 0)
    findings_.warn("alignment",
                   fmt::format("the device is misaligned by {} bytes against its physical sectors",
                               geometry.alignment_offset_bytes),
                   "use the whole disk or an aligned LUN, or each write needs a read-modify-write");
  if (has_write_cache(device_)) {
    findings_.note("write cache", "volatile or not reported: every commit flushes it, which is safe",
                   "if the cache is non-volatile, have the storage report that, and commits become faster");
  } else {
    findings_.claim("write cache", "the disk claims that completed writes are durable");
  }
  if (geometry.discard_granularity_bytes == 0)
    findings_.note("discard", "not supported: freed space is not returned to the storage");
}

void DiskLook::look_at_blocks(const VolumeReader& volume) {
  const std::uint32_t block = volume.geometry().block_size();
  if (block < device_.geometry().physical_sector_bytes)
    findings_.warn(
        "block size",
        fmt::format("blocks of {} bytes on physical sectors of {} bytes: each small write needs a read-modify-write",
                    block, device_.geometry().physical_sector_bytes),
        "use mkfs.corral -b 4096 when you next format it");
  else
    findings_.good("block size", fmt::format("{} bytes", block));
}

Task<void> DiskLook::look_at_damage(const VolumeReader& volume) {
  const ondisk::DamageList list = co_await read_recorded_damage(volume);
  for (const auto& [key, damage] : list.entries()) {
    if (damage.kind == ondisk::DamageKind::leftover)
      findings_.warn("damage", damage.describe(), "run fsck.corral when no node has the volume mounted");
    else
      findings_.problem("damage", damage.describe(), "corral status names the remedy");
  }
}

Task<void> DiskLook::look_at_size(const VolumeReader& volume) {
  if (const Result<> holds = co_await check_device_holds_volume(device_); !holds) {
    findings_.problem("volume size", holds.error().describe(), "compare lsblk -b on all hosts");
    co_return;
  }
  const auto groups = co_await read_rindex(volume);
  if (!groups || groups->empty()) {
    findings_.problem("volume size", groups ? std::string("it has no resource groups") : groups.error().describe(),
                      "fsck.corral -n tells more");
    co_return;
  }
  std::uint64_t end = 0;
  std::uint32_t least = groups->front().data;
  for (const ondisk::ResourceGroupIndexEntry& group : *groups) {
    end = std::max<std::uint64_t>(end, group.data0 + group.data);
    least = std::min<std::uint32_t>(least, group.data);
  }
  const std::uint64_t blocks = volume.volume_blocks();
  if (blocks > end + std::max<std::uint64_t>(least, 1024))
    findings_.note("volume size", fmt::format("the device has {} blocks, and the volume uses {}", blocks, end),
                   "the volume can be grown into the rest");
  else
    findings_.good("volume size", fmt::format("{} blocks, and the device has {}", end, blocks));
}

Task<void> DiskLook::look_at_journals(const VolumeReader& volume, std::optional<std::size_t> slots_in_use) {
  const auto journals = co_await find_journals(executor_, volume);
  if (!journals) {
    findings_.problem("journals", journals.error().describe(), "fsck.corral, with the volume unmounted everywhere");
    co_return;
  }
  std::int64_t ahead = 0;
  std::vector<std::uint32_t> dirty;
  for (const OfflineJournal& journal : *journals) {
    const auto head = co_await find_head({executor_, device_, volume.geometry(), journal.map});
    if (!head || !head->found) continue;
    if (!head->clean()) dirty.push_back(journal.id.value);
    ahead = std::max<std::int64_t>(ahead, head->time.seconds - executor_.clock().wall().seconds);
  }
  if (ahead > kClockTolerance_s)
    findings_.problem("clocks",
                      fmt::format("the volume was last written {} s in the future: the nodes' clocks differ", ahead),
                      "synchronise the clocks of this host and of the others (chrony, systemd-timesyncd)");
  if (!dirty.empty() && slots_in_use.value_or(0) == 0)
    findings_.note("journals", fmt::format("need replay: {}", fmt::join(dirty, ", ")),
                   "the next mount replays them, or run corral replay");
  if (!slots_in_use) {
    findings_.good("journals", counted(journals->size(), "journal"));
    co_return;
  }
  const std::size_t free = journals->size() - std::min(journals->size(), *slots_in_use);
  const std::string words = fmt::format("{}, {} of them free", counted(journals->size(), "journal"), free);
  if (free == 0)
    findings_.warn("journals", words, "no further node can mount: add journals, or unmount on another node");
  else
    findings_.good("journals", words);
}

/// fsck(8) starts it for what blkid calls gfs2, unless it is told the type.
void warn_of_other_checker(const std::string& device, Findings& findings) {
  constexpr std::array<const char*, 2> kPlaces{"/sbin/fsck.gfs2", "/usr/sbin/fsck.gfs2"};
  if (std::ranges::none_of(kPlaces, [](const char* place) { return access(place, X_OK) == 0; })) return;
  findings.note("fsck.gfs2",
                "it is installed here; it does not detect Corral nodes, and clears the journal of a live one",
                names_path(device) ? fmt::format("check this volume with fsck.corral, or fsck -t corral {}", device)
                                   : "check this volume with fsck.corral");
}

Task<std::optional<ClusterFacts>> DiskLook::look_at_cluster(const VolumeReader& volume) {
  const std::string& protocol = volume.superblock().lock_protocol;
  auto area = co_await cluster::ClusterArea::find(volume);
  if (!area) {
    if (protocol == kLockCorral)
      findings_.problem("cluster area", area.error().describe(), "fsck.corral, with the volume unmounted everywhere");
    else
      findings_.note(
          "cluster area",
          fmt::format("none: the volume's lock protocol is {}, so Corral mounts it on one node only", protocol),
          "unmount it everywhere, and run corral adopt to make it a cluster volume");
    co_return std::nullopt;
  }
  const auto header = co_await area->read_header();
  const auto slots = co_await area->read_slots(cluster::kSlots);
  if (!header || !slots) {
    findings_.problem("cluster area", header ? slots.error().describe() : header.error().describe(),
                      "fsck.corral, with the volume unmounted everywhere");
    co_return std::nullopt;
  }
  if (header->secret == cluster::Secret{})
    findings_.problem("secret",
                      "the cluster secret is all zeros, as corral image restore of earlier releases left it, so anyone "
                      "on the network can impersonate a node",
                      "unmount the volume everywhere, and run corral tune --new-secret DEVICE");
  check_trusted("health check", header->settings.health.program,
                "this node counts as unhealthy in a network partition until you correct that", findings_);
  ClusterFacts facts{.port = header->settings.port,
                     .failure_timeout_ms = header->settings.failure_timeout_ms,
                     .needs_reservations = header->settings.fence == cluster::FencePolicy::scsi_pr,
                     .occupied = {}};
  for (const cluster::FoundSlot& found : *slots) {
    if (!found.slot || found.slot->state == cluster::SlotState::free) continue;
    const cluster::Slot& slot = *found.slot;
    facts.occupied.push_back({.name = slot.name, .port = slot.port, .addresses = slot.addresses});
    constexpr cluster::ProtocolVersions kOwn;
    if (!cluster::common_version(kOwn, slot.protocols()))
      findings_.problem("protocol",
                        fmt::format("node {} uses version {} of the cluster protocol, this release {}", slot.name,
                                    slot.protocols().describe(), kOwn.describe()),
                        cluster::upgrade_path(kOwn, slot.protocols()));
  }
  warn_of_other_checker(device_.name(), findings_);
  // A lease lasts three quarters of the timeout, and must outlast the 15 s in which a path fails by default.
  constexpr std::uint32_t kLeastForMultipathMs = 20'000;
  if (facts.failure_timeout_ms < kLeastForMultipathMs && may_fail_over(device_.name()))
    findings_.warn("paths",
                   fmt::format("the failure timeout of {} ms may be shorter than a path failover here or in a "
                               "hypervisor, during which the "
                               "node would be fenced",
                               facts.failure_timeout_ms),
                   "corral config set DEVICE failure-timeout 30s");
  if (!header->settings.mount_options.empty())
    findings_.good("options", "the volume's mount options are " + header->settings.mount_options);
  findings_.good("cluster area", fmt::format("port {}, failure timeout {} ms, {} in use", facts.port,
                                             facts.failure_timeout_ms, counted(facts.occupied.size(), "slot")));
  co_return facts;
}

Task<std::optional<ClusterFacts>> DiskLook::run() {
  look_at_geometry();
  const auto volume = co_await VolumeReader::open(device_);
  if (!volume) {
    findings_.problem("volume", volume.error().describe(),
                      volume.error().kind() == ErrorKind::corrupt ? "fsck.corral -n shows what is damaged"
                                                                  : "mkfs.corral creates one");
    co_return std::nullopt;
  }
  look_at_blocks(*volume);
  co_await look_at_size(*volume);
  co_await look_at_damage(*volume);
  co_await check_checksums(executor_, *volume, findings_);
  std::optional<ClusterFacts> facts = co_await look_at_cluster(*volume);
  const auto occupied = facts ? std::optional(facts->occupied.size()) : std::nullopt;
  co_await look_at_journals(*volume, occupied);
  co_return facts;
}

/// Opens the device beside the nodes that use it, and calls `work`. Only check_disk() reports a failure to open.
Result<> with_device(const std::string& name, const std::function<void(EventLoop&, Device&)>& work) {
  EventLoop loop;
  TRY(const auto opened, loop.run_until_done(cluster::open_volume(loop, name, cluster::Purpose::look)));
  work(loop, *opened.device);
  loop.run_until_done(opened.device->close());
  return {};
}

Task<Result<cluster::ClusterArea>> find_area(Device& device) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  co_return co_await cluster::ClusterArea::find(volume);
}

/// What the disk can do; false where nodes cannot be fenced by it.
Task<bool> look_at_capabilities(Device& device, Findings& findings) {
  Reservations* reservations = device.reservations();
  Result<ReservationCapabilities> can = fail(EOPNOTSUPP);
  if (reservations != nullptr) can = co_await reservations->report_capabilities();
  if (!can && can.error().code() == EOPNOTSUPP && device.life_locks() != nullptr) {
    findings.note("fencing", "an image file: nodes are fenced by process exit, and must all run on this host");
    co_return false;
  }
  if (!can) {
    const bool none = can.error().code() == EOPNOTSUPP;
    findings.problem(
        "reservations",
        none ? std::string("the disk has no persistent reservations, or they cannot be reached")
             : can.error().describe(),
        none ? "a cluster needs a disk with SCSI-3 or NVMe reservations: enable them on the storage, or choose another "
               "fencing method (corral config set DEVICE fence); a single node can mount with -o lockproto=lock_nolock"
             : "run this as root; check the kernel log and the storage");
    co_return false;
  }
  if (!can->write_exclusive_registrants_only) {
    findings.problem("reservations", "the disk has no reservations of type 5 (write exclusive, registrants only)",
                     "use another disk, or one node with -o lockproto=lock_nolock");
    co_return false;
  }
  findings.claim("reservations",
                 fmt::format("the disk claims type 5; keys after a power loss (APTPL): {}; PREEMPT AND ABORT: {}",
                             can->persist_through_power_loss ? "claimed" : "not kept",
                             !can->preempt_and_abort   ? "not reported"
                             : *can->preempt_and_abort ? "claimed"
                                                       : "no"));
  findings.note("reservations", "not tested here: no key was registered or removed, and no write was tried",
                "corral qualify tests fencing from two hosts, on an empty LUN of the same storage");
  if (!can->persist_through_power_loss)
    findings.note("reservations", "keys do not survive a power loss of the disk (no APTPL)",
                  "nodes register again automatically; see docs/reference/limits.md");
  if (can->preempt_and_abort == false && !can->logical_unit_reset)
    findings.warn("reservations",
                  "a fenced node's in-flight commands cannot be aborted (no PREEMPT AND ABORT, no reset)",
                  "ask the storage vendor for PREEMPT AND ABORT");
  co_return true;
}

void tell_keys(const FencingState& state, Findings& findings, const std::string& device) {
  std::vector<std::string> stale;
  for (const FencingState::Key& key : state.keys)
    if (key.is_stale()) stale.push_back(fmt::format("{:016x}", key.key.value));
  if (!stale.empty())
    findings.warn("keys", fmt::format("registered keys without a node: {}", fmt::join(stale, ", ")),
                  fmt::format("they are stale, or belong to another cluster: corral fence clear --stale {}", device));
  if (!state.unregistered.empty())
    findings.warn("keys", fmt::format("fenced (no key): {}", fmt::join(state.unregistered, ", ")),
                  "such a node is rejoining or has died; if corral status keeps showing it online, the storage's "
                  "controllers do not share their registrations, and it cannot be fenced");
  if (state.reservation.type != ReservationType::none &&
      state.reservation.type != ReservationType::write_exclusive_registrants_only)
    findings.problem("keys",
                     fmt::format("the disk has a reservation of type {}, which is not Corral's",
                                 static_cast<unsigned>(state.reservation.type)),
                     "other software uses this disk: identify it before you continue");
  if (stale.empty() && state.unregistered.empty())
    findings.good("keys", fmt::format("{} registered, none of them stale", state.keys.size()));
}

/// How the cluster's settings want nodes to be fenced; reservations where there is no cluster yet.
Task<cluster::Settings> settings_of(Device& device) {
  const auto area = co_await find_area(device);
  if (!area) co_return cluster::Settings{};
  const auto header = co_await area->read_header();
  co_return header ? header->settings : cluster::Settings{};
}

/// What is to be seen here where no disk fences.
void look_at_fallback(const cluster::Settings& settings, Findings& findings) {
  if (settings.fence == cluster::FencePolicy::manual) {
    findings.note("fencing", "manual: when a node dies, the others wait until an operator confirms that it is off",
                  "see docs/guide/fencing.md");
    return;
  }
  if (settings.fence == cluster::FencePolicy::watchdog) {
    // Opening one would start it.
    const std::vector<std::string> devices = HostWatchdog::devices();
    if (devices.empty())
      findings.problem("fencing", "this host has no watchdog: without one it cannot mount the volume",
                       "load its driver, or softdog (modprobe softdog)");
    else
      findings.good("fencing", fmt::format("this host has a watchdog: {}", fmt::join(devices, ", ")));
    return;
  }
  for (const char* folder : {"/usr/sbin", "/usr/bin"}) {
    const std::string path = fmt::format("{}/{}", folder, settings.fence_agent);
    if (access(path.c_str(), X_OK) != 0) continue;
    if (const Result<> trusted = check_agent_trusted(path, settings.fence_agent_options); !trusted)
      return findings.problem("fencing", trusted.error().describe(),
                              "this host can neither fence a node nor mount the volume until you correct that");
    findings.good("fencing", fmt::format("the fence agent {} is installed; it was not tested against the hosts", path));
    return;
  }
  findings.problem("fencing", fmt::format("this host has no fence agent {}", settings.fence_agent),
                   "install it (package fence-agents): without it this host cannot mount the volume");
}

Task<void> look_at_reservations(Executor& executor, Device& device, Findings& findings) {
  const cluster::Settings settings = co_await settings_of(device);
  if (device.life_locks() == nullptr && settings.fence != cluster::FencePolicy::scsi_pr)
    co_return look_at_fallback(settings, findings);
  const bool usable = co_await look_at_capabilities(device, findings);
  if (!usable) co_return;
  NullLogSink no_log;
  Random random(executor.clock().wall().nanoseconds);
  auto fencing = co_await DiskFencing::open(executor, device, executor.clock().wall(), random, Logger(no_log));
  if (fencing) {
    auto state = co_await fencing->read();
    if (state) co_return tell_keys(*state, findings, device.name());
    findings.problem("keys", state.error().describe(), "check the kernel log and the storage");
    co_return;
  }
  // Without a cluster area every key is a stranger's.
  const auto keys = co_await device.reservations()->read_keys();
  if (keys && !keys->keys.empty())
    findings.warn("keys", fmt::format("{} are registered on a volume without a cluster", keys->keys.size()),
                  "other software uses this disk: identify it before you mount");
}

/// Where all nodes say the same, it is this host's clock that is wrong.
void tell_clocks(const cluster::Observation& seen, Findings& findings) {
  std::vector<std::string> off;
  std::size_t living = 0;
  for (const cluster::ObservedNode& node : seen.nodes) {
    living += node.alive() ? 1 : 0;
    if (node.clock_ahead_s)
      off.push_back(fmt::format("node {} ({} this host's)", node.slot.name,
                                cluster::describe_clock_difference(*node.clock_ahead_s)));
  }
  if (off.empty()) return;
  const bool all = living > 1 && off.size() == living;
  findings.problem(
      "clocks",
      fmt::format("{}: {}", all ? "this host's clock differs from every node's" : "the hosts' clocks differ",
                  fmt::join(off, ", ")),
      "synchronise the clocks of these hosts and of this one (chrony, systemd-timesyncd)");
}

void tell_heartbeats(const cluster::Observation& seen, Findings& findings) {
  for (const cluster::ObservedNode& node : seen.nodes) {
    if (!node.alive() || node.slot.alone) continue;
    const std::string text =
        fmt::format("node {}: {} ms; at worst {} ms lately, and {} ms since it joined", node.slot.name,
                    node.slot.cycle_ms, node.slot.recent_worst_ms, node.slot.worst_ms);
    if (node.has_slow_heartbeats)
      findings.warn("heartbeat", text, cluster::kSlowHeartbeatAdvice);
    else
      findings.good("heartbeat", text);
  }
}

Task<void> look_at_members(Executor& executor, Device& device, Findings& findings, std::vector<Peer>& living) {
  const auto area = co_await find_area(device);
  if (!area) co_return;
  cluster::Observer observer(executor, *area);
  auto seen = co_await observer.look();
  // A heartbeat that has stalled on its way carries an old time, and the next one does not.
  if (seen && std::ranges::any_of(seen->nodes, [](const auto& node) { return node.clock_ahead_s.has_value(); }))
    seen = co_await cluster::Observer(executor, *area).look();
  if (!seen) {
    findings.problem("members", seen.error().describe(), "see corral status");
    co_return;
  }
  tell_clocks(*seen, findings);
  tell_heartbeats(*seen, findings);
  for (const cluster::Difference& one : cluster::find_differences(*seen, cluster::release_version()))
    findings.warn("members", one.found, one.advice);
  std::vector<std::string> lost;
  for (const cluster::ObservedNode& node : seen->nodes) {
    if (node.alive())
      living.push_back({.name = node.slot.name, .port = node.slot.port, .addresses = node.slot.addresses});
    if (node.state == cluster::NodeState::not_recovered) lost.push_back(node.slot.name);
  }
  for (const std::string& problem : seen->problems)
    findings.warn("cluster area", problem, "fsck.corral, with the volume unmounted everywhere");
  if (!lost.empty())
    findings.note("members", fmt::format("dead and not recovered yet: {}", fmt::join(lost, ", ")),
                  "the other nodes, or the next mount, will recover them");
  if (living.empty()) co_return findings.good("members", "no node is alive on the volume");
  std::vector<std::string> names(living.size());
  std::ranges::transform(living, names.begin(), &Peer::name);
  if (seen->votes.quorate())
    findings.good("members", fmt::format("alive: {}", fmt::join(names, ", ")));
  else
    findings.problem("members", fmt::format("alive without quorum: {}", fmt::join(names, ", ")),
                     "corral status shows what is missing");
}

}  // namespace

std::optional<ClusterFacts> check_disk(const std::string& device, Findings& findings) {
  std::optional<ClusterFacts> facts;
  const Result<> opened = with_device(device, [&](EventLoop& loop, Device& disk) {
    facts = loop.run_until_done(DiskLook(loop.executor(), disk, findings).run());
  });
  if (!opened) findings.problem("device", opened.error().describe(), advice_for(opened.error(), device));
  return facts;
}

void check_chap(const std::string& device, Findings& findings) {
  const Result<IscsiName> name = IscsiName::parse(device);
  if (!name) return;
  constexpr const char* kExposure = "every user of this host can log in, and read and write the whole volume";
  if (name->user.empty())
    return findings.problem("CHAP", fmt::format("the URL has no CHAP credentials: {}", kExposure),
                            "require CHAP on the target, and mount iscsi://USER%SECRET-FILE@HOST/...; an initiator "
                            "ACL is not enough");
  // The initiator also offers to log in without authentication, so credentials in the URL prove nothing.
  std::string anonymous = device;
  const std::string credentials = fmt::format("{}%{}@", name->user, name->secret_file);
  anonymous.erase(anonymous.find(credentials), credentials.size());
  const Result<> opened = with_device(anonymous, [](EventLoop&, Device&) {});
  if (opened) {
    findings.problem("CHAP", fmt::format("the target also accepts a login without CHAP: {}", kExposure),
                     "require CHAP on the target");
  } else if (opened.error().code() == EACCES && geteuid() == 0) {
    findings.good("CHAP", "the target refuses a login without CHAP");
  } else {
    findings.note("CHAP", "not known to be required: " + opened.error().describe());
  }
}

void check_reservations(const std::string& device, Findings& findings) {
  std::ignore = with_device(device, [&](EventLoop& loop, Device& disk) {
    loop.run_until_done(look_at_reservations(loop.executor(), disk, findings));
  });
}

std::vector<Peer> check_members(const std::string& device, Findings& findings) {
  std::vector<Peer> living;
  std::ignore = with_device(device, [&](EventLoop& loop, Device& disk) {
    loop.run_until_done(look_at_members(loop.executor(), disk, findings, living));
  });
  return living;
}

}  // namespace corral::doctor
