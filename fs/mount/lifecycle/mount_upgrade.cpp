#include "fs/mount/lifecycle/mount_upgrade.h"

#include <cstring>
#include <filesystem>
#include <fstream>

#include <sys/resource.h>

#include "base/archive.h"
#include "base/async/cpu_affinity.h"
#include "base/directory_entries.h"
#include "base/ondisk/field_table.h"
#include "base/process/host_names.h"
#include "dlm/cluster/program_version.h"
#include "fs/control/reports/host.h"
#include "fs/mount/handover/this_program.h"
#include "fs/mount/handover/upgrade_check.h"
#include "fs/mount/options/volume_options.h"

namespace corral {

namespace {
/// For so long an upgrade looks for a moment of rest.
constexpr Duration kLongestUpgrade = std::chrono::seconds(20);
constexpr Duration kObstaclePoll = std::chrono::milliseconds(20);
/// For speed only. After two pauses in vain for one request, applications run so many times longer than they paused.
constexpr int kRunPerPause = 8;
/// The releases that speak this version know dentry leases without a timeout.
constexpr std::uint32_t kProtocolOfLastingLeases = 8;

std::vector<pid_t> own_children() {
  std::vector<pid_t> children;
  for (const std::filesystem::path& thread : list_directory("/proc/self/task")) {
    std::ifstream list(thread / "children");
    for (pid_t child = 0; list >> child;)
      children.push_back(child);
  }
  return children;
}

std::vector<cluster::Speaker> other_members(const ClusterNode* node) {
  std::vector<cluster::Speaker> members;
  if (node == nullptr || node->membership() == nullptr) return members;
  for (const cluster::Slot* slot : node->membership()->core().monitor().occupied())
    if (slot->member() != node->self()) members.push_back({slot->name, slot->protocols()});
  return members;
}

/// The new program opens its own descriptors beside those that it inherits, and cannot give the mount back by then.
Result<> check_spare_descriptors() {
  constexpr rlim_t kSpare = 32;
  std::error_code error;
  rlim_t used = 0;
  for (std::filesystem::directory_iterator at("/proc/self/fd", error), end; !error && at != end; at.increment(error))
    ++used;
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  if (!error && used + kSpare <= limit.rlim_cur) return {};
  return fail(EMFILE, "the mount process has too few file descriptors left; raise its limit of {} (prlimit --nofile)",
              limit.rlim_cur);
}
}  // namespace

MountUpgrade::MountUpgrade(Parts parts)
    : parts_(std::move(parts)), program_(started_program()), running_(parts_.loop.executor()) {}

Task<void> MountUpgrade::finished() {
  static_cast<void>(co_await running_.lock());
}

Result<std::string> MountUpgrade::conclude(Inheritance& inheritance, const Result<>& resumed) {
  const SavedUpgrade& saved = *inheritance.saved().upgrade;
  last_ = {.id = saved.id, .from = saved.version, .pause = parts_.loop.executor().now() - saved.paused_at, .error = {}};
  if (!inheritance.refusal().empty())
    last_.error = "not upgraded: the new program has given the mount back: " + inheritance.refusal();
  if (!resumed)
    last_.error =
        "the mount was interrupted during the upgrade, and open files fail with EIO: " + resumed.error().describe();
  if (!last_.error.empty()) return fail(EIO, "{}", last_.error);
  return fmt::format("from {} to {}, {}, commit {}, with a pause of {} ms", saved.version,
                     cluster::program_version("mount.corral"), running_program(), source_commit(),
                     last_.pause / std::chrono::milliseconds(1));
}

Result<> MountUpgrade::check_still_wanted() const {
  if (parts_.is_unmounting()) return fail(EBUSY, "it is being unmounted");
  return {};
}

Result<> MountUpgrade::check_upgradable() const {
  if (geteuid() != 0) return fail(EPERM, "only root's mounts can be upgraded");
  if (parts_.state.is(MountPhase::upgrading)) return fail(EALREADY, "another upgrade is under way");
  TRY_VOID(check_still_wanted());
  if (!parts_.state.is(MountPhase::serving) || parts_.life->loss())
    return fail(EIO, "it is not serving (corral status)");
  if (parts_.life->filesystem().freezer().frozen()) return fail(EBUSY, "the volume is frozen");
  if (parts_.console.serves_snapshot())
    return fail(EBUSY, "this host has a snapshot of the volume, which an upgrade would end; try again after it");
  if (parts_.life->node() == nullptr && parts_.life->filesystem().superblock().lock_protocol != "lock_nolock")
    return fail(EOPNOTSUPP,
                "it is a cluster's volume mounted with lockproto=lock_nolock, whose claim cannot be passed on");
  return {};
}

Task<Result<nlohmann::json>> MountUpgrade::answer(nlohmann::json request) {
  CO_TRY(const auto asked, decode<reports::UpgradeRequest>(request));
  if (asked.command == "upgrade-result") {
    if (asked.id.empty() || asked.id != last_.id) co_return fail(ENOENT, "its process has died during the upgrade");
    if (!last_.error.empty()) co_return fail(EIO, "{}", last_.error);
    co_return nlohmann::json(reports::Upgraded{.from = last_.from,
                                               .to = cluster::program_version("mount.corral"),
                                               .program = running_program(),
                                               .commit = source_commit(),
                                               .pause_ms = last_.pause / std::chrono::milliseconds(1)});
  }
  CO_TRY_VOID(check_upgradable());
  parts_.state.enter(MountPhase::upgrading);
  const Mutex::Guard alone = co_await running_.lock();
  attempt_.emplace().id = asked.id;
  const Result<> tried = co_await try_upgrade(asked.program, asked.stamp);
  attempt_.reset();
  parts_.front->continuity().resume_leases();
  // The incarnation or the mount may have ended meanwhile.
  if (parts_.state.is(MountPhase::upgrading)) parts_.state.enter(MountPhase::serving);
  parts_.log.warning("{}: not upgraded: {}", parts_.arguments.directory, tried.error().describe());
  co_return std::unexpected(tried.error().within("not upgraded"));
}

/// The new program derives the name again, but fence agents and services know this incarnation by its present one.
Result<> MountUpgrade::check_node_name() const {
  const ClusterNode* node = parts_.life->node();
  if (!parts_.arguments.node.name.empty() || node == nullptr || node->membership() == nullptr) return {};
  const std::string& name = node->membership()->core().node().options.name;
  TRY(const std::string host, host_name());
  if (host == name) return {};
  return fail(ESTALE,
              "the host was renamed from {} to {}, which would rename the node; unmount and mount again instead", name,
              host);
}

Task<Result<>> MountUpgrade::try_upgrade(std::string path, std::string stamp) {
  Executor& executor = parts_.loop.executor();
  MountLife& life = *parts_.life;
  const auto is_wanted = [this] { return parts_.state.is(MountPhase::upgrading); };
  CO_TRY_VOID(check_node_name());
  CO_TRY_VOID(check_spare_descriptors());
  // This wait comes first, so that the result of the check is fresh at the pause.
  for (const Time give_up = executor.now() + kLongestUpgrade; is_wanted() && !lasting_obstacle().empty();) {
    CO_TRY_VOID(check_still_wanted());
    if (executor.now() >= give_up) co_return fail(EBUSY, "{}; try again later", lasting_obstacle());
    co_await executor.sleep_for(kObstaclePoll);
  }
  UpgradeCheck check{
      .process = {.pid = getpid(), .mount = parts_.kernel_mount.device_number(), .command_line = parts_.command_line},
      .volume = {.device = parts_.arguments.device,
                 .uuid = ondisk::describe_uuid(std::as_bytes(std::span(life.filesystem().superblock().uuid))),
                 .clustered = life.node() != nullptr,
                 .read_only = parts_.arguments.filesystem.read_only},
      .program = std::move(path),
      .stamp = std::move(stamp),
      .started = program_};
  NewProgram& program = attempt_->program;
  CO_TRY(program, co_await check_upgrade(parts_.loop, std::move(check), is_wanted));
  for (const cluster::Speaker& member : other_members(life.node()))
    if (!cluster::common_version(program.protocols, member.versions))
      co_return fail(EPROTONOSUPPORT, "{} supports protocol {}, and node {} supports {}; upgrade that node first",
                     program.path, program.protocols.describe(), member.name, member.versions.describe());
  // Release 0.4.0 would lose the leases in a crash, because it expects them to expire.
  if (program.protocols.newest < kProtocolOfLastingLeases)
    CO_TRY_VOID(co_await parts_.front->continuity().end_leases());
  attempt_->layout = co_await list_layout(life.filesystem());
  parts_.log.info("{}: upgrading to {}, {}", parts_.arguments.directory, program.path, program.version);
  co_return co_await hand_over_when_at_rest(life.filesystem(), life.node(), *this, kLongestUpgrade);
}

void MountUpgrade::set_paused(bool paused) {
  Attempt& attempt = *attempt_;
  const Time now = parts_.loop.executor().now();
  if (paused) {
    attempt.paused_at = now;
    attempt.obstacle_before = std::exchange(attempt.obstacle, {});
  } else if (!attempt.obstacle.empty() && attempt.obstacle == attempt.obstacle_before) {
    attempt.next_pause = now + kRunPerPause * (now - attempt.paused_at);
  }
  parts_.front->connection().set_paused(paused);
}

std::string MountUpgrade::lasting_obstacle() {
  if (parts_.is_unmounting()) return "it is being unmounted";
  if (!parts_.console.is_idle()) return "a command or an event hook is running";
  if (!parts_.maps.is_idle()) return "a mapped device is changing";
  if (!parts_.services.is_idle()) return "a service is changing";
  if (parts_.life->paths() != nullptr && !parts_.life->paths()->is_idle()) return "the disk's paths are being probed";
  return parts_.loop.executor().now() < attempt_->next_pause ? attempt_->obstacle : "";
}

std::string MountUpgrade::obstacle() {
  attempt_->obstacle = parts_.front->connection().obstacle_to_handover();
  return attempt_->obstacle;
}

Result<> MountUpgrade::hand_over(std::optional<SavedNode> node) {
  if (attempt_->program.protocols.newest < snapshot::kProtocolOfSnapshots && parts_.life->snapshots().is_following())
    return fail(EBUSY, "a snapshot of the volume is running, and {} knows no snapshots; try again after it",
                attempt_->program.path);
  const FileDescriptor previous = open_own_program();
  if (!previous) return fail(errno, "/proc/self/exe: {}", std::strerror(errno));
  const DeviceInheritance device = parts_.life->device().inheritance();
  NamedDescriptors descriptors = parts_.lasting_descriptors();
  descriptors.insert({{"previous", previous.get()},
                      {"supervisor", parts_.supervisor.descriptor()},
                      {"guard", parts_.guard.descriptor()},
                      {"in_use", parts_.maps.use_of_mount()},
                      {"image", device.image},
                      {"listener", node ? parts_.life->listener() : -1},
                      {"watchdog", parts_.life->watchdog()}});
  SavedMount saved = parts_.save_mount();
  SavedUpgrade& upgrade = saved.upgrade.emplace(SavedUpgrade{.id = attempt_->id,
                                                             .version = cluster::program_version("mount.corral"),
                                                             .paused_at = attempt_->paused_at,
                                                             .front = parts_.front->continuity().save(),
                                                             .node = std::move(node),
                                                             .nexus = device.nexus,
                                                             .services = parts_.services.save(),
                                                             .events = parts_.console.events().save(),
                                                             .guard = parts_.guard.process(),
                                                             .children = own_children()});
  std::erase(upgrade.children, upgrade.guard);
  for (const SavedService& service : upgrade.services) {
    std::erase(upgrade.children, service.guard);
    descriptors["service." + service.name] = service.connection;
  }
  TRY(const FileDescriptor stored, store_saved_mount(encode_saved_mount(saved)));
  descriptors["state"] = stored.get();
  TRY(const FileDescriptor options, store_saved_mount(save_options(parts_.arguments)));
  descriptors["options"] = options.get();
  const Journal* journal = parts_.life->filesystem().journal();
  FileDescriptor hints;
  if (const auto log = journal != nullptr ? journal->position_if_empty() : std::nullopt) {
    TRY(hints, store_saved_mount(to_archive(MountHints{.layout = attempt_->layout, .log = *log})));
    descriptors["hints"] = hints.get();
  }
  if (file_stamp(attempt_->program.file.get()) != attempt_->program.stamp)
    return fail(EAGAIN, "{} has just been replaced; try again", attempt_->program.path);
  parts_.log.sink().flush(std::chrono::milliseconds(50));
  unpin_thread();
  const int error = ProcessExec(attempt_->program.file.get(), parts_.command_line, std::move(descriptors)).run();
  return fail(error, "cannot run the new program: {}", std::strerror(error));
}

}  // namespace corral
