#include "deploy/csi/shared_volume.h"

#include <algorithm>
#include <filesystem>

#include <fcntl.h>
#include <nlohmann/json.hpp>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/fnv.h"
#include "deploy/csi/blank_disk.h"
#include "deploy/csi/status.h"
#include "fs/control/control_client.h"
#include "fs/control/control_socket.h"
#include "fs/control/mount_holds.h"

namespace corral::csi {

namespace {

constexpr std::size_t kSpareJournals = 2;
constexpr std::size_t kMostJournals = 64;
constexpr std::size_t kMostNodeNameBytes = 64;

Result<nlohmann::json> ask(const MountEntry& mount, const char* command) {
  return ask_mount(control_socket_path(mount.device_major, mount.device_minor), {{"command", command}},
                   std::chrono::seconds(3));
}

/// The value at a JSON pointer, or null. The mount may be older or newer than the driver.
nlohmann::json field_at(const nlohmann::json& object, const char* pointer) {
  const nlohmann::json::json_pointer where(pointer);
  return object.contains(where) ? object[where] : nlohmann::json();
}

/// A mount accepts this command only while it has no incarnation (MountConsole::answer()).
std::optional<std::string> absence_of(const MountEntry& mount) {
  const nlohmann::json reason = field_at(ask(mount, "absence").value_or(nlohmann::json::object()), "/reason");
  return reason.is_string() ? std::optional(reason.get<std::string>()) : std::nullopt;
}

}  // namespace

std::optional<MountEntry> mount_on(const std::string& directory) {
  const std::vector<MountEntry> table = read_mount_table();
  const auto top = std::ranges::find(table.rbegin(), table.rend(), directory, &MountEntry::directory);
  return top == table.rend() ? std::nullopt : std::optional(*top);
}

std::string mount_problem(const MountEntry& mount) {
  const Result<nlohmann::json> status = ask(mount, "status");
  if (!status && status.error().code() != ETIMEDOUT)
    if (const std::optional<std::string> reason = absence_of(mount))
      return "the cluster has lost this node: " + *reason;
  if (!status) return "the mount process does not reply: " + status.error().describe();
  if (field_at(*status, "/withdrawn") == true)
    return "the mount has withdrawn: " + field_at(*status, "/withdraw_reason").dump();
  if (field_at(*status, "/cluster/serving") != true) return "this node is not a serving member of the volume's cluster";
  return {};
}

bool has_lost_incarnation(dev_t device) {
  MountEntry mount;
  mount.device_major = major(device);
  mount.device_minor = minor(device);
  if (const Result<nlohmann::json> status = ask(mount, "status")) return field_at(*status, "/withdrawn") == true;
  return absence_of(mount).has_value();
}

bool has_exited(const MountEntry& mount) {
  const Result<nlohmann::json> status = ask(mount, "status");
  return !status && (status.error().code() == ENOENT || status.error().code() == ECONNREFUSED);
}

SharedVolume::SharedVolume(const Host& host, VolumeSettings settings, std::string node, const Logger& log)
    : host_(host),
      settings_(std::move(settings)),
      node_(std::move(node)),
      mount_point_(host.path("volumes/" + settings_.name)),
      log_(log.with("volume " + settings_.name + ": ")) {}

/// Kubernetes allows longer node names than Corral does.
std::string SharedVolume::member_name() const {
  if (node_.size() <= kMostNodeNameBytes) return node_;
  return fmt::format("{}-{:016x}", node_.substr(0, kMostNodeNameBytes - 17), fnv1a(node_));
}

Result<FileDescriptor> SharedVolume::open_if_mounted() const {
  FileDescriptor root(open(mount_point_.c_str(), O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
  struct stat status{};
  if (!root || fstat(root.get(), &status) != 0) return fail_errno("{}", mount_point_);
  const std::optional<MountEntry> mount = mount_on(mount_point_);
  if (!mount || makedev(mount->device_major, mount->device_minor) != status.st_dev)
    return fail(ENOENT, "{} is not mounted", mount_point_);
  if (!mount->is_corral() || mount->root != "/")
    return refuse(Status::failed_precondition, "{}: something else is mounted there; unmount it", mount_point_);
  return root;
}

Result<> SharedVolume::mount() const {
  // The attempt of another thread may have ended since the caller looked.
  if (open_if_mounted()) return {};
  if (mkdir(mount_point_.c_str(), 0700) != 0 && errno != EEXIST) return fail_errno("creating {}", mount_point_);
  // These override the volume's options. One pod's file lock must not keep the node from rejoining, for all pods.
  std::string options = "oncrash=restart,lockholders=kill,node=" + member_name();
  if (!settings_.options.empty()) options += "," + settings_.options;
  const Command command{.words = {host_.program("mount.corral"), "-o", options, settings_.device, mount_point_},
                        .outlives_pod = true,
                        .ends_with_driver = true};
  if (const Result<> done = host_.run(command); !done)
    return std::unexpected(done.error().within(fmt::format("node {} cannot mount volume {}", node_, settings_.name)));
  log_.info("mounted on {}", mount_point_);
  return {};
}

Result<FileDescriptor> SharedVolume::open_root() {
  Result<FileDescriptor> root = open_if_mounted();
  // mount.corral replaces a dead mount.
  if (root || (root.error().code() != ENOENT && root.error().code() != ENOTCONN)) return root;

  std::unique_lock lock(mutex_);
  const bool first = !mounting_.valid();
  // A deferred function runs in the first thread that waits for it, and the others wait for that thread.
  if (first) mounting_ = std::async(std::launch::deferred, [this] { return mount(); }).share();
  const std::shared_future<Result<>> attempt = mounting_;
  lock.unlock();
  const Result<>& mounted = attempt.get();
  if (first) {
    mount_failed_ = !mounted;
    lock.lock();
    mounting_ = {};
    lock.unlock();
  }
  if (!mounted) return std::unexpected(mounted.error());
  return open_if_mounted();
}

nlohmann::json SharedVolume::local_status() const {
  const std::optional<MountEntry> mount = mount_on(mount_point_);
  if (!mount || !mount->is_corral()) return nlohmann::json::object();
  return ask(*mount, "status").value_or(nlohmann::json::object());
}

std::string SharedVolume::problem() {
  if (const std::optional<MountEntry> mount = mount_on(mount_point_)) {
    if (!mount->is_corral()) return "something else is mounted on " + mount_point_;
    // The next request replaces a dead mount, so only the disk matters then.
    if (!has_exited(*mount)) return mount_problem(*mount);
  }
  const Result<bool> formatted = holds_volume(settings_.device);
  if (!formatted) return formatted.error().describe();
  // No other node would do better with a disk that is not formatted yet.
  if (!*formatted) mount_failed_ = false;
  if (!mount_failed_) return {};
  const Result<FileDescriptor> root = open_root();
  return root ? "" : root.error().describe();
}

Result<std::uint64_t> SharedVolume::incarnation() const {
  const nlohmann::json number = field_at(local_status(), "/cluster/incarnation");
  if (!number.is_number_unsigned()) return fail(EIO, "the mount on {} is not a member of its cluster", mount_point_);
  return number.get<std::uint64_t>();
}

Result<SharedVolume::Members> SharedVolume::members() const {
  TRY(const CommandOutput done, host_.capture({.words = {host_.program("corral"), "status", "--json", mount_point_}}));
  const nlohmann::json nodes =
      field_at(nlohmann::json::parse(done.output, nullptr, /*allow_exceptions=*/false), "/cluster/nodes");
  if (!nodes.is_array()) return fail(EIO, "cannot list the nodes of {}: {}", mount_point_, done.errors);
  Members members;
  for (const nlohmann::json& node : nodes) {
    if (const nlohmann::json state = field_at(node, "/state"); state != "online" && state != "silent") continue;
    const nlohmann::json number = field_at(node, "/incarnation");
    const nlohmann::json name = field_at(node, "/name");
    if (!number.is_number_unsigned() || !name.is_string())
      return fail(EIO, "cannot identify a node of {}: {}", mount_point_, node.dump());
    members[number.get<std::uint64_t>()] = name.get<std::string>();
  }
  return members;
}

bool SharedVolume::leads() const {
  return field_at(local_status(), "/cluster/leader") == true;
}

Result<> SharedVolume::keep_spare_journals() {
  const nlohmann::json local = local_status();
  const nlohmann::json view = field_at(local, "/cluster/view");
  if (field_at(local, "/cluster/leader") != true || !view.is_number_unsigned() || view == view_with_spares_) return {};

  TRY(const CommandOutput done, host_.capture({.words = {host_.program("corral"), "status", "--json", mount_point_}}));
  const nlohmann::json status = nlohmann::json::parse(done.output, nullptr, /*allow_exceptions=*/false);
  const nlohmann::json nodes = field_at(status, "/cluster/nodes");
  const std::size_t journals = field_at(status, "/journals").size();
  if (!nodes.is_array() || journals == 0) return fail(EIO, "cannot count the free journals: {}", done.errors);
  const std::size_t used =
      std::ranges::count_if(nodes, [](const nlohmann::json& node) { return field_at(node, "/state") != "offline"; });
  if (const std::size_t wanted = std::min(used + kSpareJournals, kMostJournals); wanted > journals) {
    TRY_VOID(host_.run({.words = {host_.program("corral"), "journals", "add", "-j", std::to_string(wanted - journals),
                                  mount_point_}}));
    log_.info("added journals: {} of {} are in use", used, wanted);
  }
  view_with_spares_ = view.get<std::uint64_t>();
  return {};
}

Result<> SharedVolume::check_release() const {
  if (!mount_on(mount_point_)) return {};
  if (const nlohmann::json status = local_status(); status.empty() || status.contains("release")) return {};
  return fail(ENOTSUP,
              "the mount runs release 0.3.0 or older, which this driver does not support; upgrade the mount with the "
              "driver of release 0.4.0 first, or drain this node and unmount {}",
              mount_point_);
}

Result<> SharedVolume::upgrade_mount() const {
  if (!mount_on(mount_point_)) return {};
  const nlohmann::json pid = field_at(local_status(), "/pid");
  if (!pid.is_number()) return fail(EAGAIN, "cannot upgrade the mount: its process does not reply");
  const std::string program = host_.program("mount.corral");
  std::error_code error;
  if (std::filesystem::equivalent(fmt::format("/proc/{}/exe", pid.dump()), program, error)) return {};
  TRY_VOID(host_.run({.words = {host_.program("corral"), "upgrade", "--program", program, mount_point_}}));
  log_.info("upgraded the mount");
  return {};
}

}  // namespace corral::csi
