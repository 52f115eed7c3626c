#include "tools/corral/cluster/service_client.h"

#include <thread>

namespace corral {

namespace {
using reports::ServiceRequest;
using reports::StoredServices;
constexpr Duration kAskAgain = std::chrono::milliseconds(50);

/// Only the system file can be changed.
Result<> check_migrated(const StoredServices& reply, const std::string& directory) {
  if (reply.store == "cluster") return {};
  return fail(EAGAIN, "{}: services cannot be changed until their definitions are migrated: {}", directory,
              *reply.migration_trouble);
}

Services services_of(const StoredServices& reply) {
  Services services;
  for (const auto& [name, entry] : reply.definitions)
    services.emplace(name,
                     entry.text ? Service::parse(name, *entry.text) : fail(EINVAL, "{}", entry.refused.value_or("")));
  return services;
}

Result<std::optional<Service>> changed_service(const Services& services, const std::string& name,
                                               const ServiceClient::Change& change) {
  const auto stored = services.find(name);
  TRY(std::optional<Service> service, change(stored == services.end() ? nullptr : &stored->second));
  if (service) TRY_VOID(service->validate_fields());
  return service;
}
}  // namespace

Result<ServiceClient> ServiceClient::open(const std::string& mount_point) {
  TRY(CorralMount mount, mount_at_or_only(mount_point, "specify one with --mount"));
  return ServiceClient(std::move(mount));
}

Result<reports::ServiceList> ServiceClient::report() const {
  return reply_as<reports::ServiceList>(mount_.ask(ServiceRequest()));
}

Result<reports::ServiceStatus> ServiceClient::find(const reports::ServiceList& report, const std::string& name) {
  for (const reports::ServiceStatus& one : report.services)
    if (one.name == name) return one;
  return fail(ENOENT, "there is no service {}", name);
}

Result<StoredServices> ServiceClient::read() const {
  TRY(StoredServices reply, reply_as<StoredServices>(mount_.command(ServiceRequest{.read = true})));
  if (!reply.migration_trouble)
    return fail(EOPNOTSUPP,
                "{}: the mount runs release 0.3.0 or older; upgrade it to release 0.4.0 first, or unmount it",
                mount_.directory);
  return reply;
}

Result<Services> ServiceClient::definitions() const {
  TRY(const StoredServices reply, read());
  return services_of(reply);
}

/// Definitions are stored on the volume, so a change waits like any other write.
void ServiceClient::tell_of_freeze() const {
  const Result<reports::Status> status = mount_.status();
  if (status && status->frozen)
    fmt::print(stderr, "corral: the volume is frozen; this change waits for corral thaw {}\n", mount_.directory);
}

Result<> ServiceClient::replace(const std::string& name, const Change& change) const {
  tell_of_freeze();
  for (bool done = false; !done;) {
    TRY(const StoredServices reply, read());
    if (!reply.runs_services)
      return fail(EOPNOTSUPP, "{}: is mounted without -o services, or with -o localflocks", mount_.directory);
    TRY_VOID(check_migrated(reply, mount_.directory));
    TRY(const std::optional<Service> service, changed_service(services_of(reply), name, change));
    ServiceRequest request{.write = name};
    if (reply.definitions.contains(name)) request.revision = reply.definitions.at(name).revision;
    if (service) request.text = service->text();
    TRY(const auto written, reply_as<reports::ServiceWritten>(mount_.command(request)));
    done = written.done;
  }
  return {};
}

Result<> ServiceClient::modify(const std::string& name, const std::function<Result<>(Service&)>& change) const {
  return replace(name, [&](const Result<Service>* stored) -> Result<std::optional<Service>> {
    if (stored == nullptr) return fail(ENOENT, "there is no service {}", name);
    if (!*stored) return std::unexpected(stored->error().within("service " + name));
    Service service = **stored;
    TRY_VOID(change(service));
    return service;
  });
}

Result<> ServiceClient::repair() const {
  tell_of_freeze();
  TRY_VOID(mount_.command(ServiceRequest{.repair = true}));
  return {};
}

Result<> ServiceClient::wait_until_stopped(const std::string& name, Duration limit) const {
  const SystemClock clock;
  const Time end = clock.now() + limit;
  for (;; std::this_thread::sleep_for(kAskAgain)) {
    // The lock manager does not reply while it recovers.
    const auto lock = reply_as<reports::ServiceLock>(mount_.ask(ServiceRequest{.free = name}));
    if (!lock && lock.error().code() != ETIMEDOUT) return std::unexpected(lock.error());
    if (lock && lock->free) {
      // The holder's last report follows the release of the lock, and the next command should see it.
      TRY(const reports::ServiceList now, report());
      if (find(now, name).value_or(reports::ServiceStatus()).shared.node.empty()) return {};
    }
    if (clock.now() >= end) return fail(ETIMEDOUT, "service {} has not stopped yet", name);
  }
}

}  // namespace corral
