#include "deploy/csi/shared_volume.h"

#include <algorithm>
#include <filesystem>
#include <thread>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/disk/open_device.h"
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
/// kubelet gives a call two minutes (csiTimeout in pkg/volume/csi/csi_plugin.go).
constexpr std::chrono::seconds kCallAwaitsMount(90);

Result<nlohmann::json> ask(dev_t mount, const char* command) {
  return ask_mount(control_socket_path(mount), {{"command", command}}, std::chrono::seconds(3));
}

Result<reports::Status> ask_status(dev_t mount) {
  return reply_as<reports::Status>(ask(mount, "status"));
}

struct GivenOptions {
  std::string given{};
};
JSON_KEYS(GivenOptions, given)

struct MetricsText {
  std::string text{};
};
JSON_KEYS(MetricsText, text)

/// The driver's part of `corral status --json`, which corral-status(8) describes.
struct ListedNode {
  std::string name{};
  std::uint64_t incarnation = 0;
  std::string state{};
};
JSON_KEYS(ListedNode, name, incarnation, state)

struct ListedCluster {
  std::vector<ListedNode> nodes{};
};
JSON_KEYS(ListedCluster, nodes)

struct VolumeStatus {
  Nullable<ListedCluster> cluster{};
  std::vector<std::string> journals{};
};
JSON_KEYS(VolumeStatus, cluster, journals)

/// The result has a cluster.
Result<VolumeStatus> status_of_volume(const Host& host, const std::string& mount_point) {
  TRY(const CommandOutput done, host.capture({.words = {host.program("corral"), "status", "--json", mount_point}}));
  Result<VolumeStatus> status = decode<VolumeStatus>(nlohmann::json::parse(done.output, nullptr, false));
  if (!status || !status->cluster) return fail(EIO, "cannot list the nodes of {}: {}", mount_point, done.errors);
  return status;
}

/// Kubernetes allows longer node names than Corral does.
std::string member_name_of(const std::string& node) {
  if (node.size() <= kMostNodeNameBytes) return node;
  return fmt::format("{}-{:016x}", node.substr(0, kMostNodeNameBytes - 17), fnv1a(node));
}

/// A mount accepts this command only while it has no incarnation (MountConsole::answer()).
std::optional<std::string> absence_of(dev_t mount) {
  const auto absence = reply_as<reports::Absence>(ask(mount, "absence"));
  return absence ? std::optional(absence->reason) : std::nullopt;
}

}  // namespace

std::string mount_problem(const MountEntry& mount) {
  const Result<reports::Status> status = ask_status(mount.device);
  if (!status && status.error().code() != ETIMEDOUT)
    if (const std::optional<std::string> reason = absence_of(mount.device))
      return "the cluster has lost this node: " + *reason;
  if (!status) return "the mount process does not reply: " + status.error().describe();
  if (status->withdrawn) return "the mount has withdrawn: " + json_line(status->withdraw_reason);
  if (!status->cluster || !status->cluster->serving) return "this node is not a serving member of the volume's cluster";
  return {};
}

bool has_lost_incarnation(dev_t device) {
  if (const Result<reports::Status> status = ask_status(device)) return status->withdrawn;
  return absence_of(device).has_value();
}

bool has_exited(const MountEntry& mount) {
  const Result<reports::Status> status = ask_status(mount.device);
  return !status && (status.error().code() == ENOENT || status.error().code() == ECONNREFUSED);
}

SharedVolume::SharedVolume(const Host& host, VolumeSettings settings, std::string node, const Logger& log)
    : host_(host),
      settings_(std::move(settings)),
      node_(std::move(node)),
      mount_point_(host.path("volumes/" + settings_.name)),
      log_(log.with("volume " + settings_.name + ": ")) {}

std::string SharedVolume::member_name() const {
  return member_name_of(node_);
}

/// The first two keep one pod's file lock, or a crash, from keeping all pods out.
std::string SharedVolume::mount_options() const {
  const std::string options = "oncrash=restart,lockholders=kill,node=" + member_name();
  return settings_.options.empty() ? options : options + "," + settings_.options;
}

Result<FileDescriptor> SharedVolume::open_if_mounted() const {
  FileDescriptor root(open(mount_point_.c_str(), O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
  struct stat status{};
  if (!root || fstat(root.get(), &status) != 0) return fail_errno("{}", mount_point_);
  const std::optional<MountEntry> mount = top_mount_on(mount_point_);
  if (!mount || mount->device != status.st_dev) return fail(ENOENT, "{} is not mounted", mount_point_);
  if (!mount->is_corral() || mount->root != "/")
    return refuse(Status::failed_precondition, "{}: something else is mounted there; unmount it", mount_point_);
  return root;
}

Result<> SharedVolume::mount() const {
  // The attempt of another thread may have ended since the caller looked.
  if (open_if_mounted()) return {};
  if (mkdir(mount_point_.c_str(), 0700) != 0 && errno != EEXIST) return fail_errno("creating {}", mount_point_);
  const Command command{.words = {host_.program("mount.corral"), "-o", mount_options(), settings_.device, mount_point_},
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
  if (!mounting_.valid() || mounting_.wait_for(std::chrono::seconds(0)) == std::future_status::ready) {
    std::packaged_task<Result<>()> task([this] {
      Result<> done = mount();
      mount_failed_ = !done;
      return done;
    });
    mounting_ = task.get_future().share();
    std::thread(std::move(task)).detach();
  }
  const std::shared_future<Result<>> attempt = mounting_;
  lock.unlock();
  if (attempt.wait_for(kCallAwaitsMount) != std::future_status::ready)
    return refuse(Status::unavailable, "node {} is still mounting volume {}; see its syslog, and corral status", node_,
                  settings_.name);
  const Result<>& mounted = attempt.get();
  if (!mounted) return std::unexpected(mounted.error());
  return open_if_mounted();
}

Result<reports::Status> SharedVolume::local_status() const {
  const std::optional<MountEntry> mount = top_mount_on(mount_point_);
  if (!mount || !mount->is_corral()) return fail(ENOENT);
  return ask_status(mount->device);
}

std::string SharedVolume::problem() {
  if (const std::optional<MountEntry> mount = top_mount_on(mount_point_)) {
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
  const Result<reports::Status> status = local_status();
  if (!status || !status->cluster) return fail(EIO, "the mount on {} is not a member of its cluster", mount_point_);
  return status->cluster->incarnation;
}

Result<SharedVolume::Members> SharedVolume::members() const {
  TRY(const VolumeStatus status, status_of_volume(host_, mount_point_));
  Members members;
  for (const ListedNode& node : status.cluster->nodes) {
    if (node.state != "online" && node.state != "silent") continue;
    if (node.incarnation == 0) return fail(EIO, "cannot identify a node of {}: {}", mount_point_, json_line(node));
    members[node.incarnation] = node.name;
  }
  return members;
}

Result<bool> SharedVolume::is_out_of_cluster(const std::string& node) const {
  TRY(const VolumeStatus status, status_of_volume(host_, mount_point_));
  const std::vector<ListedNode>& nodes = status.cluster->nodes;
  const auto is_this = [this](const ListedNode& one) { return one.name == member_name() && one.state == "online"; };
  if (std::ranges::none_of(nodes, is_this)) return fail(EIO, "the mount on {} is not a member", mount_point_);
  const std::string name = member_name_of(node);
  // The name in a damaged slot is unknown. A node that has only its disk left keeps trying to join.
  const auto may_write = [&name](const ListedNode& one) {
    return one.state == "unknown" || (one.name == name && one.state != "offline" && one.state != "joining");
  };
  if (std::ranges::any_of(nodes, may_write)) return false;
  // A node gets no glock before every member has installed a view with it.
  TRY(const reports::Status own, local_status());
  if (!own.cluster || !own.cluster->serving || !own.cluster->membership)
    return fail(EIO, "the mount on {} is not serving", mount_point_);
  return !std::ranges::contains(own.cluster->membership->members, name, &reports::ViewMember::node);
}

std::optional<std::vector<std::string>> SharedVolume::changed_fields() const {
  std::vector<std::string> changed;
  const std::optional<MountEntry> mount = top_mount_on(mount_point_);
  if (!mount) return changed;
  const Result<reports::Status> status = ask_status(mount->device);
  const Result<GivenOptions> options = reply_as<GivenOptions>(ask(mount->device, "options"));
  if (!status || !options) return std::nullopt;
  if (absolute_device_name(settings_.device) != status->device) changed.emplace_back("device");
  if (options->given != mount_options()) changed.emplace_back("options");
  return changed;
}

Result<std::string> SharedVolume::metrics() const {
  const std::optional<MountEntry> mount = top_mount_on(mount_point_);
  if (!mount) return "# EOF\n";
  TRY(MetricsText metrics, reply_as<MetricsText>(ask(mount->device, "metrics")));
  return std::move(metrics.text);
}

std::optional<std::uint64_t> SharedVolume::led_view() const {
  const Result<reports::Status> status = local_status();
  if (!status || !status->cluster || !status->cluster->membership || !status->cluster->membership->leader)
    return std::nullopt;
  return status->cluster->membership->view;
}

Result<> SharedVolume::keep_spare_journals() {
  const std::optional<std::uint64_t> view = led_view();
  if (!view || view == view_with_spares_) return {};

  TRY(const VolumeStatus status, status_of_volume(host_, mount_point_));
  const std::size_t journals = status.journals.size();
  if (journals == 0) return fail(EIO, "cannot count the free journals of {}", mount_point_);
  const std::size_t used =
      std::ranges::count_if(status.cluster->nodes, [](const ListedNode& node) { return node.state != "offline"; });
  if (const std::size_t wanted = std::min(used + kSpareJournals, kMostJournals); wanted > journals) {
    TRY_VOID(host_.run({.words = {host_.program("corral"), "journals", "add", "-j", std::to_string(wanted - journals),
                                  mount_point_}}));
    log_.info("added journals: {} of {} are in use", used, wanted);
  }
  view_with_spares_ = *view;
  return {};
}

Result<> SharedVolume::apply_failure_timeout() {
  const bool is_leader = leads();
  if (is_leader && !has_applied_timeout_)
    TRY_VOID(host_.run({.words = {host_.program("corral"), "config", "set", mount_point_, "failure-timeout",
                                  settings_.failure_timeout}}));
  has_applied_timeout_ = is_leader;
  return {};
}

Result<> SharedVolume::check_release() const {
  if (!top_mount_on(mount_point_)) return {};
  if (const Result<reports::Status> status = local_status(); !status || status->release) return {};
  return fail(ENOTSUP,
              "the mount runs release 0.3.0 or older, which this driver does not support; upgrade the mount with the "
              "driver of release 0.4.0 first, or drain this node and unmount {}",
              mount_point_);
}

Result<> SharedVolume::upgrade_mount() const {
  if (!top_mount_on(mount_point_)) return {};
  const Result<reports::Status> status = local_status();
  if (!status) return fail(EAGAIN, "cannot upgrade the mount: its process does not reply");
  const std::string program = host_.program("mount.corral");
  std::error_code error;
  if (std::filesystem::equivalent(fmt::format("/proc/{}/exe", status->pid), program, error)) return {};
  TRY_VOID(host_.run({.words = {host_.program("corral"), "upgrade", "--program", program, mount_point_}}));
  log_.info("upgraded the mount");
  return {};
}

}  // namespace corral::csi
