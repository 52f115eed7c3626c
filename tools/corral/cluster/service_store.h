/// Edits the service definitions (services/service.h) through the mount, like any other application.
#pragma once

#include <functional>
#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "services/service.h"

namespace corral {

class ServiceStore {
 public:
  /// Creates the directory if necessary. While this object exists, commands on all nodes are locked out.
  static Result<ServiceStore> open(const std::string& mount_point);

  /// EEXIST.
  Result<> add(const Service& service) const;
  /// ENOENT.
  Result<Service> read(const std::string& name) const;
  Result<> change(const std::string& name, const std::function<void(Service&)>& change) const;
  /// Deletes a definition, even a corrupt one, which makes its node stop the service. Fails with ENOENT.
  Result<> forget(const std::string& name) const;
  /// Removes a deleted service's lock file. The caller must hold the lock from wait_until_free().
  Result<> remove_lock(const std::string& name) const;

 private:
  ServiceStore(FileDescriptor directory, FileDescriptor changes)
      : directory_(std::move(directory)), changes_(std::move(changes)) {}
  Result<> write(const Service& service) const;

  FileDescriptor directory_;
  FileDescriptor changes_;
};

/// Waits until no node runs the service, and blocks its start while the descriptor is open. Fails with ETIMEDOUT.
Result<FileDescriptor> wait_until_free(const std::string& mount_point, const std::string& name, Duration limit);

}  // namespace corral
