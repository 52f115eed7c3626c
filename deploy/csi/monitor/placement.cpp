// The scheduler honours a PersistentVolume's node affinity. Each gets one that excludes the nodes with its volume's
// label, and a node has that label while its driver cannot use the volume. So other pods still go to that node.
#include <algorithm>
#include <memory>
#include <set>

#include <fmt/ranges.h>

#include "base/first_error.h"
#include "deploy/csi/jobs.h"
#include "deploy/csi/monitor/monitor.h"

namespace corral::csi {

namespace {

using Json = nlohmann::json;

constexpr std::chrono::seconds kReportArrives(3);
/// The API server forgets an event after an hour.
constexpr std::chrono::minutes kRefreshWarnings(5);

/// An affinity can be added to a volume, but not changed (ValidatePersistentVolumeUpdate() in
/// pkg/apis/core/validation/validation.go).
Result<> add_affinities(const Monitor& monitor) {
  const std::string collection = "/api/v1/persistentvolumes";
  // A new volume changes several times while it is bound, and those events may predate the patch.
  std::set<std::string> patched;
  const auto visit = [&](const Json& object, bool exists) {
    const std::string volume = volume_of(object);
    const std::string uid = text_at(object, "/metadata/uid");
    if (!exists || volume.empty() || !value_at(object, "/spec/nodeAffinity").is_null() || patched.contains(uid)) return;
    const Json required{{"nodeSelectorTerms", Json::array({reachable_nodes(volume)})}};
    const Result<> done = monitor.api.patch(collection + "/" + text_at(object, "/metadata/name"),
                                            {{"spec", {{"nodeAffinity", {{"required", required}}}}}});
    if (done) patched.insert(uid);
    if (!done && done.error().code() != ENOENT) monitor.log.warning("{}", done.error().describe());
  };
  TRY(const std::string version, monitor.api.list(collection, visit));
  return monitor.api.watch(collection, version, visit);
}

/// Keeps warnings on nodes for as long as they hold. One thread uses an object.
class NodeWarnings {
 public:
  NodeWarnings(const Monitor& monitor, const char* reason, const char* kind)
      : monitor_(monitor), reason_(reason), kind_(kind) {}

  /// An empty message removes the warning.
  Result<> set(const Json& node, const std::string& volume, const std::string& message) {
    const std::string name = fmt::format("corral-{}-{}-{}", kind_, volume, text_at(node, "/metadata/uid"));
    const auto now = std::chrono::steady_clock::now();
    const auto known = sent_.find(name);
    if (known != sent_.end() && known->second.first == message &&
        (message.empty() || now < known->second.second + kRefreshWarnings))
      return {};
    // kubectl describe finds a node's events by its name in place of its UID, as kubelet writes them.
    const std::string node_name = text_at(node, "/metadata/name");
    const Json subject{{"apiVersion", "v1"}, {"kind", "Node"}, {"name", node_name}, {"uid", node_name}};
    TRY_VOID(message.empty() ? monitor_.withdraw_warning(name) : monitor_.warn(name, subject, reason_, message));
    sent_[name] = {message, now};
    return {};
  }

 private:
  const Monitor& monitor_;
  const char* reason_;
  const char* kind_;
  std::map<std::string, std::pair<std::string, std::chrono::steady_clock::time_point>> sent_;
};

class Placement {
 public:
  explicit Placement(const Monitor& monitor)
      : monitor_(monitor),
        pods_path_(fmt::format("/api/v1/namespaces/{}/pods", monitor.api.own_namespace())),
        drivers_(monitor.api, pods_path_ + "?labelSelector=app.kubernetes.io/name%3Dcorral-csi-node",
                 {"/spec/nodeName", "/spec/containers", "/status/conditions"}, monitor.log) {}

  /// Runs `step` for each node that is Ready, with its driver's pod or null. The scheduler avoids the others anyway.
  Result<> for_each_node(Result<> (Placement::*step)(const Json& node, const Json& driver)) {
    const Mirror::Objects nodes = monitor_.nodes.objects();
    const Mirror::Objects pods = drivers_.objects();
    std::map<std::string, Json> drivers;
    for (const auto& [name, pod] : pods)
      if (Json& driver = drivers[text_at(pod, "/spec/nodeName")]; !is_ready(driver)) driver = pod;
    FirstError errors;
    for (const auto& [name, node] : nodes)
      if (is_ready(node)) errors.check((this->*step)(node, drivers[name]), "node " + name);
    return errors.result();
  }

  Result<> label(const Json& node, const Json& driver) {
    // A driver that does not reply cannot publish a claim either.
    const NodeReport report = is_ready(driver) ? NodeReport() : report_of(driver).value_or(NodeReport());
    const std::string name = text_at(node, "/metadata/name");
    for (const std::string& volume : monitor_.volumes) {
      const auto told = report.volumes.find(volume);
      const bool is_usable = is_ready(driver) || (told != report.volumes.end() && told->second.usable);
      const std::string label = unreachable_label(volume);
      if (is_usable == value_at(node, "/metadata/labels").contains(label)) {
        TRY_VOID(monitor_.api.patch("/api/v1/nodes/" + name,
                                    {{"metadata", {{"labels", {{label, is_usable ? Json() : Json("true")}}}}}}));
        monitor_.log.info("node {} gets {} pods for volume {}", name, is_usable ? "new" : "no new", volume);
      }
      // A node without a driver is not meant to see the disk.
      TRY_VOID(unreachable_.set(node, volume,
                                is_usable || driver.is_null()
                                    ? ""
                                    : fmt::format("This node cannot use the Corral volume {}, and gets no new pods for "
                                                  "it. The log of pod {} says why.",
                                                  volume, text_at(driver, "/metadata/name"))));
    }
    return {};
  }

  Result<> warn_of_changes(const Json& node, const Json& driver) {
    if (!is_ready(driver)) return {};
    TRY(const NodeReport report, report_of(driver));
    for (const auto& [volume, told] : report.volumes) {
      if (!told.changed || !std::ranges::contains(monitor_.volumes, volume)) continue;
      TRY_VOID(changed_.set(
          node, volume,
          told.changed->empty()
              ? ""
              : fmt::format("The Corral volume {} is still mounted here with its former {}. Drain "
                            "this node, and run corral node leave for that volume in pod {}.",
                            volume, fmt::join(*told.changed, " and "), text_at(driver, "/metadata/name"))));
    }
    return {};
  }

 private:
  /// The API server passes the request on, so no network policy has to let the monitor reach the nodes.
  Result<NodeReport> report_of(const Json& driver) const {
    const Json& port = value_at(driver, "/spec/containers/0/ports/0/containerPort");
    if (!port.is_number()) return fail(ENOENT, "its driver has no port for reports");
    TRY(const Json report,
        monitor_.api.get(fmt::format("{}/{}:{}/proxy{}", pods_path_, text_at(driver, "/metadata/name"), port.dump(),
                                     kNodeReportPath),
                         kReportArrives));
    return decode<NodeReport>(report);
  }

  const Monitor& monitor_;
  const std::string pods_path_;
  Mirror drivers_;
  NodeWarnings unreachable_{monitor_, "CorralVolumeUnreachable", "unreachable"};
  NodeWarnings changed_{monitor_, "CorralRemountNeeded", "remount"};
};

}  // namespace

void start_placement(const Monitor& monitor) {
  using std::chrono::seconds;
  start_job(monitor.log, Repeat::always, seconds(1), [&monitor] { return add_affinities(monitor); });
  const auto placement = std::make_shared<Placement>(monitor);
  start_job(monitor.log, Repeat::always, seconds(1),
            [placement] { return placement->for_each_node(&Placement::label); });
  start_job(monitor.log, Repeat::always, seconds(15),
            [placement] { return placement->for_each_node(&Placement::warn_of_changes); });
}

}  // namespace corral::csi
