// Kubernetes does not replace a StatefulSet's pod until its node confirms that it has stopped. A fence is as good, once
// the eviction is on record (evictions.h), so the monitor deletes such a pod by force.
#include <algorithm>
#include <array>
#include <memory>
#include <ranges>
#include <set>

#include "base/first_error.h"
#include "deploy/csi/jobs.h"
#include "deploy/csi/monitor/monitor.h"

namespace corral::csi {

namespace {

/// A pod can write through none of these to another node's storage.
constexpr std::array kLocalVolumeKinds{"configMap", "downwardAPI", "emptyDir", "hostPath",
                                       "image",     "projected",   "secret"};

struct NodePod {
  std::string name_space;
  std::string name;
  std::string uid;
  nlohmann::json volumes;  ///< of its spec
  bool has_controller = false;
  bool is_over = false;
  bool is_terminating = false;

  std::string path() const { return fmt::format("/api/v1/namespaces/{}/pods/{}", name_space, name); }
};

/// The node itself controls the mirror of a static pod.
bool has_replacing_controller(const nlohmann::json& pod) {
  return std::ranges::any_of(value_at(pod, "/metadata/ownerReferences"), [](const nlohmann::json& owner) {
    const std::string kind = text_at(owner, "/kind");
    return value_at(owner, "/controller") == true && kind != "DaemonSet" && kind != "Node";
  });
}

Result<std::vector<NodePod>> pods_on(const KubeApi& api, const std::string& node) {
  std::vector<NodePod> pods;
  TRY_VOID(api.list("/api/v1/pods?fieldSelector=spec.nodeName%3D" + node, [&pods](const nlohmann::json& pod, bool) {
    const std::string phase = text_at(pod, "/status/phase");
    pods.push_back({.name_space = text_at(pod, "/metadata/namespace"),
                    .name = text_at(pod, "/metadata/name"),
                    .uid = text_at(pod, "/metadata/uid"),
                    .volumes = value_at(pod, "/spec/volumes"),
                    .has_controller = has_replacing_controller(pod),
                    .is_over = phase == "Succeeded" || phase == "Failed" ||
                               value_at(pod, "/metadata/deletionGracePeriodSeconds") == 0,
                    .is_terminating = !value_at(pod, "/metadata/deletionTimestamp").is_null()});
  }));
  return pods;
}

class Failover {
 public:
  explicit Failover(const Monitor& monitor) : monitor_(monitor) {}

  Result<> evict_from_dead_nodes() {
    const Mirror::Objects nodes = monitor_.nodes.objects();
    FirstError errors;
    std::erase_if(dead_, [&](const auto& one) { return !nodes.contains(one.first) || is_ready(nodes.at(one.first)); });
    for (const auto& [name, node] : nodes)
      if (!is_ready(node))
        errors.check(evict_from(name), fmt::format("node {} is not ready, and keeps some pods", name));
    return errors.result();
  }

 private:
  using Volumes = std::set<std::string>;

  struct DeadNode {
    std::set<std::string> first_pods;        ///< the UIDs of those that it had when it was first seen not ready
    std::map<std::string, Volumes> volumes;  ///< by UID; a pod's volumes never change
  };

  /// Empty for a pod that is not to be evicted. If that has a claim, the log says why.
  Result<Volumes> volumes_to_fence(const NodePod& pod, const DeadNode& node) const {
    Volumes found;
    std::string obstacle;
    // Its successors would be pinned too, and be evicted without end.
    if (!node.first_pods.contains(pod.uid)) obstacle = "it was put on a node that was not ready, so it is pinned there";
    if (!pod.has_controller) obstacle = "it has no controller that would start it on another node";
    for (const nlohmann::json& entry : pod.volumes) {
      const auto has_kind = [&entry](const char* kind) { return entry.contains(kind); };
      if (std::ranges::any_of(kLocalVolumeKinds, has_kind) || value_at(entry, "/csi/readOnly") == true) continue;
      const std::string claim_name = has_kind("ephemeral") ? pod.name + "-" + text_at(entry, "/name")
                                                           : text_at(entry, "/persistentVolumeClaim/claimName");
      TRY(const std::string volume, claim_name.empty() ? "" : volume_of_claim(pod.name_space, claim_name));
      if (volume.empty())
        obstacle = fmt::format("Corral cannot fence its volume {}", text_at(entry, "/name"));
      else
        found.insert(volume);
    }
    if (obstacle.empty() || found.empty()) return found;
    monitor_.log.info("pod {}/{} is not evicted: {}", pod.name_space, pod.name, obstacle);
    return Volumes();
  }

  /// Empty for the claim of another driver.
  Result<std::string> volume_of_claim(const std::string& name_space, const std::string& name) const {
    TRY(const nlohmann::json claim,
        monitor_.api.get(fmt::format("/api/v1/namespaces/{}/persistentvolumeclaims/{}", name_space, name)));
    const std::string bound_to = text_at(claim, "/spec/volumeName");
    if (bound_to.empty()) return fail(EAGAIN, "the claim {} is not bound", name);
    return monitor_.api.get("/api/v1/persistentvolumes/" + bound_to).transform(volume_of);
  }

  /// One pod's error does not keep the others.
  Result<> evict_from(const std::string& node) {
    TRY(std::vector<NodePod> pods, pods_on(monitor_.api, node));
    FirstError errors;
    if (!dead_.contains(node)) dead_[node].first_pods.insert_range(pods | std::views::transform(&NodePod::uid));
    std::map<std::string, Volumes>& known = dead_[node].volumes;
    std::map<std::string, bool> is_fenced;
    const auto has_fenced = [&](const std::string& volume) {
      if (!is_fenced.contains(volume))
        is_fenced[volume] = errors.check(monitor_.ask_driver({.command = "evictable", .volume = volume, .node = node}));
      return is_fenced[volume];
    };
    std::erase_if(pods, [&](const NodePod& pod) {
      if (pod.is_over) return true;
      if (!known.contains(pod.uid)) {
        const Result<Volumes> volumes = volumes_to_fence(pod, dead_[node]);
        if (!errors.check(volumes)) return true;
        known[pod.uid] = *volumes;
      }
      return known[pod.uid].empty() || !std::ranges::all_of(known[pod.uid], has_fenced);
    });
    if (pods.empty()) return errors.result();
    TRY(const nlohmann::json current, monitor_.api.get("/api/v1/nodes/" + node));
    if (is_ready(current)) return errors.result();

    std::map<std::string, std::vector<std::string>> records;
    for (const NodePod& pod : pods)
      for (const std::string& volume : known[pod.uid])
        records[volume].push_back(pod.uid);
    for (const auto& [volume, uids] : records)
      is_fenced[volume] =
          errors.check(monitor_.ask_driver({.command = "evict", .volume = volume, .node = node, .pods = uids}));
    for (const NodePod& pod : pods)
      if (std::ranges::all_of(known[pod.uid], has_fenced)) errors.check(delete_by_force(pod, node));
    return errors.result();
  }

  Result<> delete_by_force(const NodePod& pod, const std::string& node) const {
    TRY_VOID(monitor_.api.remove(pod.path(), {{"gracePeriodSeconds", 0}, {"preconditions", {{"uid", pod.uid}}}}));
    monitor_.log.info("evicted pod {}/{} from the fenced node {}", pod.name_space, pod.name, node);
    return monitor_.warn(
        "corral-evicted-" + pod.uid,
        {{"apiVersion", "v1"}, {"kind", "Pod"}, {"namespace", pod.name_space}, {"name", pod.name}, {"uid", pod.uid}},
        "CorralEvicted", fmt::format("Node {} is not ready, and Corral has fenced it, so this pod is replaced.", node));
  }

  const Monitor& monitor_;
  std::map<std::string, DeadNode> dead_;
};

/// A node may return between the record of an eviction and the deletion. The pod has then lost its claims for good, and
/// is deleted in the usual way.
Result<> finish_evictions(const Monitor& monitor) {
  const Mirror::Objects nodes = monitor.nodes.objects();
  FirstError errors;
  for (const std::string& volume : monitor.volumes) {
    for (const auto& [name, node] : nodes) {
      const Result<MonitorReply> evicted = monitor.ask_driver({.command = "evicted", .volume = volume, .node = name});
      if (!errors.check(evicted)) break;
      if (evicted->pods.empty()) continue;
      TRY(const std::vector<NodePod> pods, pods_on(monitor.api, name));
      for (const NodePod& pod : pods)
        if (!pod.is_terminating && std::ranges::contains(evicted->pods, pod.uid))
          TRY_VOID(monitor.api.remove(pod.path(), {{"preconditions", {{"uid", pod.uid}}}}));
    }
  }
  return errors.result();
}

}  // namespace

void start_failover(const Monitor& monitor) {
  using std::chrono::seconds;
  start_job(monitor.log, Repeat::always, seconds(1),
            std::bind_front(&Failover::evict_from_dead_nodes, std::make_shared<Failover>(monitor)));
  start_job(monitor.log, Repeat::always, seconds(30), [&monitor] { return finish_evictions(monitor); });
}

}  // namespace corral::csi
