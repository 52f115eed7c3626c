#include "deploy/csi/monitor/monitor.h"

#include <csignal>
#include <format>

#include "base/process/signal_set.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/shared_log.h"
#include "deploy/csi/status.h"
#include "dlm/cluster/program_version.h"
#include "fs/control/control_client.h"

namespace corral::csi {

namespace {

/// The driver may have to mount the volume first. That continues after the limit.
constexpr std::chrono::seconds kDriverReplies(20);

struct MonitorOptions {
  std::string volumes_file;
  std::string socket_directory;
  bool evict = false;
};

Result<MonitorOptions> parse_monitor_options(std::span<const std::string> arguments) {
  MonitorOptions options;
  for (std::size_t at = 0; at < arguments.size(); ++at) {
    const std::string& word = arguments[at];
    if (word == "--evict")
      options.evict = true;
    else if ((word == "--volumes" || word == "--sockets") && at + 1 < arguments.size())
      (word == "--volumes" ? options.volumes_file : options.socket_directory) = arguments[++at];
    else
      return refuse(Status::invalid_argument, "monitor does not expect {} here", word);
  }
  if (options.volumes_file.empty() || options.socket_directory.empty())
    return refuse(Status::invalid_argument, "monitor needs --volumes and --sockets");
  return options;
}

/// The events of a node are in the namespace default.
std::string events_in(const std::string& name_space) {
  return fmt::format("/api/v1/namespaces/{}/events", name_space.empty() ? "default" : name_space);
}

}  // namespace

std::string unreachable_label(const std::string& volume) {
  // A label cannot end in a hyphen, and a volume's name can.
  return fmt::format("{}/{}.unreachable", kDriverName, volume);
}

nlohmann::json reachable_nodes(const std::string& volume) {
  const nlohmann::json term{{"key", unreachable_label(volume)}, {"operator", "DoesNotExist"}};
  return {{"matchExpressions", nlohmann::json::array({term})}};
}

std::string volume_of(const nlohmann::json& persistent_volume) {
  const std::optional<ClaimId> id = ClaimId::parse(text_at(persistent_volume, "/spec/csi/volumeHandle"));
  return id && text_at(persistent_volume, "/spec/csi/driver") == kDriverName ? id->volume : "";
}

Result<MonitorReply> Monitor::ask_driver(const MonitorRequest& request) const {
  const Result<nlohmann::json> reply = ask_mount(socket, request, kDriverReplies);
  if (!reply && reply.error().code() != EINVAL)
    return fail(EAGAIN, "the driver on this node does not reply: {}", reply.error().describe());
  return reply_as<MonitorReply>(reply);
}

Result<> Monitor::warn(const std::string& name, const nlohmann::json& subject, const char* reason,
                       const std::string& message) const {
  const auto now = std::chrono::floor<std::chrono::seconds>(std::chrono::system_clock::now());
  return api.apply(events_in(text_at(subject, "/namespace")), {{"apiVersion", "v1"},
                                                               {"kind", "Event"},
                                                               {"metadata", {{"name", name}}},
                                                               {"involvedObject", subject},
                                                               {"type", "Warning"},
                                                               {"reason", reason},
                                                               {"message", message},
                                                               {"source", {{"component", "corral-csi"}}},
                                                               {"count", 1},
                                                               {"firstTimestamp", std::format("{:%FT%TZ}", now)},
                                                               {"lastTimestamp", std::format("{:%FT%TZ}", now)}});
}

Result<> Monitor::withdraw_warning(const std::string& name) const {
  return api.remove(events_in("") + "/" + name);
}

Result<> run_monitor(std::span<const std::string> arguments) {
  TRY(const MonitorOptions options, parse_monitor_options(arguments));
  TRY(const std::vector<VolumeSettings> volumes, read_volumes(options.volumes_file));
  TRY(const KubeApi api, KubeApi::in_cluster());
  const sigset_t signals = signal_set({SIGTERM, SIGINT});
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  SharedLogSink sink;
  const Logger log(sink);
  const Monitor monitor{.api = api,
                        .log = log,
                        .volumes = {std::from_range, std::views::transform(volumes, &VolumeSettings::name)},
                        .socket = options.socket_directory + "/" + kMonitorSocket,
                        .nodes = {api, "/api/v1/nodes", {"/metadata/labels", "/status/conditions"}, log}};
  start_placement(monitor);
  start_capacities(monitor);
  if (options.evict) start_failover(monitor);
  log.info("version {} is monitoring", cluster::release_version());
  for (int received = 0; sigwait(&signals, &received) != 0;) {
  }
  // The threads use the monitor to the end.
  _exit(0);
}

}  // namespace corral::csi
