// The standard provisioner publishes capacities only for a driver with a topology, and this one has none.
#include <memory>

#include "base/first_error.h"
#include "deploy/csi/jobs.h"
#include "deploy/csi/monitor/monitor.h"

namespace corral::csi {

namespace {

/// A storage class with a limit costs a read of each claim's record.
constexpr std::chrono::seconds kBetweenCapacities(30);

class Capacities {
 public:
  explicit Capacities(const Monitor& monitor)
      : monitor_(monitor),
        classes_(monitor.api, "/apis/storage.k8s.io/v1/storageclasses", {"/provisioner", "/parameters"}, monitor.log) {}

  /// A new class is due at once, because its pods may wait for its capacity.
  Result<> publish_due() {
    const Mirror::Objects classes = classes_.objects();
    std::erase_if(published_, [](const auto& one) { return Clock::now() > one.second + kBetweenCapacities; });
    FirstError errors;
    for (const auto& [name, storage_class] : classes) {
      const std::string uid = text_at(storage_class, "/metadata/uid");
      if (text_at(storage_class, "/provisioner") != kDriverName || published_.contains(uid)) continue;
      const Result<> done = publish(name, uid, value_at(storage_class, "/parameters"));
      if (errors.check(done, "no capacity for the storage class " + name)) published_[uid] = Clock::now();
    }
    return errors.result();
  }

 private:
  using Clock = std::chrono::steady_clock;

  /// The class owns the object, so Kubernetes deletes them together.
  Result<> publish(const std::string& name, const std::string& uid, const nlohmann::json& parameters) const {
    MonitorRequest request{.command = "capacity"};
    for (const auto& [key, value] : parameters.items())
      request.parameters[key] = text_at(value, "");
    TRY(const MonitorReply reply, monitor_.ask_driver(request));
    const nlohmann::json owner{
        {"apiVersion", "storage.k8s.io/v1"}, {"kind", "StorageClass"}, {"name", name}, {"uid", uid}};
    return monitor_.api.apply(
        fmt::format("/apis/storage.k8s.io/v1/namespaces/{}/csistoragecapacities", monitor_.api.own_namespace()),
        {{"apiVersion", "storage.k8s.io/v1"},
         {"kind", "CSIStorageCapacity"},
         {"metadata", {{"name", "corral-" + uid}, {"ownerReferences", nlohmann::json::array({owner})}}},
         {"storageClassName", name},
         {"nodeTopology", reachable_nodes(request.parameters["volume"])},
         {"capacity", std::to_string(reply.available_bytes)},
         {"maximumVolumeSize", std::to_string(reply.largest_claim_bytes)}});
  }

  const Monitor& monitor_;
  Mirror classes_;
  std::map<std::string, Clock::time_point> published_;  ///< by the UID of the class
};

}  // namespace

void start_capacities(const Monitor& monitor) {
  start_job(monitor.log, Repeat::always, std::chrono::seconds(5),
            std::bind_front(&Capacities::publish_due, std::make_shared<Capacities>(monitor)));
}

}  // namespace corral::csi
