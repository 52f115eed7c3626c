// The members of MountService that leave the mount to another process: at an upgrade, or in case of a crash.
#include <cstring>
#include <filesystem>
#include <fstream>

#include <fcntl.h>
#include <nlohmann/json.hpp>

#include "base/cpu_affinity.h"
#include "cluster/program_version.h"
#include "mount/mount_service.h"

namespace corral {

namespace {
/// For so long an upgrade looks for a moment of rest.
constexpr Duration kLongestUpgrade = std::chrono::seconds(20);

FileDescriptor open_own_program() {
  return FileDescriptor(open("/proc/self/exe", O_PATH | O_CLOEXEC));
}

std::vector<pid_t> own_children() {
  std::vector<pid_t> children;
  std::error_code ignored;
  for (const auto& thread : std::filesystem::directory_iterator("/proc/self/task", ignored)) {
    std::ifstream list(thread.path() / "children");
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
}  // namespace

SavedMount MountService::save_mount(bool with_tables) const {
  return {.device = arguments_.device,
          .directory = arguments_.directory,
          .program = program_,
          .volume = volume_,
          .kernel = kernel_mount_.save(),
          .connection = front_->connection(),
          .maps = maps_.save(with_tables)};
}

NamedDescriptors MountService::lasting_descriptors() const {
  const std::shared_ptr<const FuseDevice> fuse = fuse_device_.lock();
  return {{"fuse", fuse->descriptor()},
          {"claim", kernel_mount_.claim()},
          {"control", console_.listener()},
          {"ledger", front_->ledger().descriptor()},
          {"requests", fuse->in_flight() ? fuse->in_flight()->descriptor() : -1},
          {"crash", crash_report_ ? crash_report_->descriptor() : -1}};
}

void MountService::update_supervisor() {
  if (!supervisor_ || !usable_ || ending_) return;
  std::string state = encode_saved_mount(save_mount(false));
  if (state == supervised_state_) return;
  const Result<FileDescriptor> stored = store_saved_mount(state);
  const FileDescriptor program = open_own_program();
  if (!stored || !program) {
    log_.error("{}: a crash will end the mount: {}", arguments_.directory,
               stored ? "/proc/self/exe cannot be opened" : stored.error().describe());
    return supervisor_.ending();
  }
  NamedDescriptors descriptors = lasting_descriptors();
  descriptors["state"] = stored->get();
  descriptors["program"] = program.get();
  supervisor_.keep(descriptors);
  supervised_state_ = std::move(state);
}

Result<> MountService::check_upgradable() {
  if (geteuid() != 0) return fail(EPERM, "only root's mounts can be upgraded");
  if (upgrade_) return fail(EALREADY, "another upgrade is under way");
  if (ending_ || leaving_) return fail(EBUSY, "it is being unmounted");
  if (life_->loss() || !life_->is_mounted() || !console_.is_attached())
    return fail(EIO, "it is not serving (corral status)");
  if (life_->filesystem().freezer().frozen()) return fail(EBUSY, "the volume is frozen");
  for (const cluster::Speaker& member : other_members(life_->node()))
    if (member.versions.newest < cluster::kFirstHandoverProtocol)
      return fail(EPROTONOSUPPORT, "node {} runs a release without upgrades; unmount it and upgrade it first",
                  member.name);
  if (!clustered_ && life_->filesystem().superblock().lock_protocol != "lock_nolock")
    return fail(EOPNOTSUPP,
                "it is a cluster's volume mounted with lockproto=lock_nolock, whose claim cannot be passed on");
  return {};
}

/// It returns only if the running program continues.
Task<Result<nlohmann::json>> MountService::upgrade(nlohmann::json request) {
  const auto text = [&request](const char* key) {
    const auto found = request.find(key);
    return found != request.end() && found->is_string() ? found->get<std::string>() : "";
  };
  if (command_of(request) == "upgrade-result") {
    if (text("id").empty() || text("id") != last_upgrade_.id)
      co_return fail(ENOENT, "its process has died during the upgrade");
    if (!last_upgrade_.error.empty()) co_return fail(EIO, "{}", last_upgrade_.error);
    co_return nlohmann::json{{"from", last_upgrade_.from},
                             {"to", cluster::program_version("mount.corral")},
                             {"pause_ms", last_upgrade_.pause / std::chrono::milliseconds(1)}};
  }
  CO_TRY_VOID(check_upgradable());
  const Mutex::Guard alone = co_await upgrading_.lock();
  upgrade_.emplace().id = text("id");
  const Result<> tried = co_await try_upgrade(text("program").empty() ? program_ : text("program"));
  upgrade_.reset();
  log_.warning("{}: not upgraded: {}", arguments_.directory, tried.error().describe());
  co_return std::unexpected(tried.error().within("not upgraded"));
}

Task<Result<>> MountService::try_upgrade(std::string path) {
  CO_TRY(upgrade_->program, co_await check_new_program(loop_, path, command_line_, other_members(life_->node())));
  log_.info("{}: upgrading to {}, {}", arguments_.directory, path, upgrade_->program.version);
  co_return co_await hand_over_when_at_rest(life_->filesystem(), life_->node(), *this, kLongestUpgrade);
}

void MountService::set_paused(bool paused) {
  if (paused) upgrade_->paused_at = loop_.executor().now();
  front_->set_paused(paused);
}

std::string MountService::obstacle() {
  if (ending_ || leaving_) return "it is being unmounted";
  if (!console_.is_idle()) return "a command or an event hook is running";
  if (!maps_.is_idle()) return "a mapped device is changing";
  if (!services_.is_idle()) return "a service is changing";
  if (life_->paths() != nullptr && !life_->paths()->is_idle()) return "the disk's paths are being probed";
  return front_->obstacle_to_handover();
}

Result<> MountService::hand_over(std::optional<SavedNode> node) {
  const FileDescriptor previous = open_own_program();
  if (!previous) return fail(errno, "/proc/self/exe: {}", std::strerror(errno));
  const DeviceInheritance device = life_->device().inheritance();
  NamedDescriptors descriptors = lasting_descriptors();
  descriptors.insert({{"previous", previous.get()},
                      {"supervisor", supervisor_.descriptor()},
                      {"guard", guard_.descriptor()},
                      {"in_use", maps_.use_of_mount()},
                      {"image", device.image},
                      {"listener", node ? life_->listener() : -1},
                      {"watchdog", life_->watchdog()}});
  SavedMount saved = save_mount(true);
  SavedUpgrade& upgrade = saved.upgrade.emplace(SavedUpgrade{.id = upgrade_->id,
                                                             .version = cluster::program_version("mount.corral"),
                                                             .paused_at = upgrade_->paused_at,
                                                             .front = front_->save(),
                                                             .node = std::move(node),
                                                             .nexus = device.nexus,
                                                             .services = services_.save(),
                                                             .events = console_.save_events(),
                                                             .guard = guard_.process(),
                                                             .children = own_children()});
  std::erase(upgrade.children, upgrade.guard);
  for (const SavedService& service : upgrade.services) {
    std::erase(upgrade.children, service.guard);
    descriptors["service." + service.name] = service.connection;
  }
  TRY(const FileDescriptor stored, store_saved_mount(encode_saved_mount(saved)));
  descriptors["state"] = stored.get();
  unpin_thread();
  const int error = ProcessExec(upgrade_->program.file.get(), command_line_, std::move(descriptors)).run();
  return fail(error, "cannot run the new program: {}", std::strerror(error));
}

}  // namespace corral
