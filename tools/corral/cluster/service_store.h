/// What is written down of services on a mounted volume (services/service.h), as the administrator's commands
/// change it: through the mount, like any other program.
#pragma once

#include <functional>
#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "services/service.h"

namespace corral {

class ServiceStore {
 public:
  /// Makes the folder where it is missing. While this lives no other command of any node changes anything there.
  static Result<ServiceStore> open(const std::string& mount_point);

  /// EEXIST.
  Result<> add(const Service& service) const;
  /// ENOENT.
  Result<Service> read(const std::string& name) const;
  Result<> change(const std::string& name, const std::function<void(Service&)>& change) const;
  /// Also of a damaged one: nodes that run it end it. ENOENT.
  Result<> forget(const std::string& name) const;
  /// Of a service that was forgotten. To be called with the lock of wait_until_free().
  Result<> remove_lock(const std::string& name) const;

 private:
  ServiceStore(FileDescriptor folder, FileDescriptor changes)
      : folder_(std::move(folder)), changes_(std::move(changes)) {}
  Result<> write(const Service& service) const;

  FileDescriptor folder_;
  FileDescriptor changes_;
};

/// Waits until no node runs the service, and keeps all from starting it while the descriptor is open. ETIMEDOUT.
Result<FileDescriptor> wait_until_free(const std::string& mount_point, const std::string& name, Duration limit);

}  // namespace corral
