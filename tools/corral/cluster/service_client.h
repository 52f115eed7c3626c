/// Reads and changes the definitions of services through a mount of their volume
/// (fs/services/service_definitions.h).
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "fs/control/reports/services.h"
#include "fs/services/service.h"
#include "tools/corral/mounts.h"

namespace corral {

class ServiceClient {
 public:
  /// An empty mount point stands for this host's only mount.
  static Result<ServiceClient> open(const std::string& mount_point);

  Result<reports::ServiceList> report() const;
  /// One service of a report. Fails with ENOENT.
  static Result<reports::ServiceStatus> find(const reports::ServiceList& report, const std::string& name);
  Result<Services> definitions() const;

  /// Gets the stored definition, or null if there is none. Returns the new one, or none to remove it. It is called
  /// again if another command has changed the definition meanwhile.
  using Change = std::function<Result<std::optional<Service>>(const Result<Service>* stored)>;
  Result<> replace(const std::string& name, const Change& change) const;
  /// The same for a service that must exist, with a definition that is not refused.
  Result<> modify(const std::string& name, const std::function<Result<>(Service&)>& change) const;
  /// Makes a damaged store usable again.
  Result<> repair() const;

  /// Returns when no node runs a service that was stopped or removed. Fails with ETIMEDOUT.
  Result<> wait_until_stopped(const std::string& name, Duration limit) const;
  const CorralMount& mount() const { return mount_; }

 private:
  explicit ServiceClient(CorralMount mount) : mount_(std::move(mount)) {}
  Result<reports::StoredServices> read() const;
  void tell_of_freeze() const;

  CorralMount mount_;
};

}  // namespace corral
