/// Edits the definitions in /.corral/services (services/service_files.h) through the mount, like any other application.
/// That is needed until they are migrated: while this mount or another member is of an older release.
#pragma once

#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "services/service.h"

namespace corral {

class ServiceStore {
 public:
  /// Creates the directory if necessary. While this object exists, commands on all nodes are locked out.
  static Result<ServiceStore> open(const std::string& mount_point);

  /// Adds or replaces a definition.
  Result<> write(const Service& service) const;
  /// Deletes a definition, even a corrupt one, which makes its node stop the service. Fails with ENOENT.
  Result<> forget(const std::string& name) const;
  /// Removes a deleted service's lock file. The caller must hold the lock from wait_until_free().
  Result<> remove_lock(const std::string& name) const;

 private:
  ServiceStore(FileDescriptor directory, FileDescriptor changes)
      : directory_(std::move(directory)), changes_(std::move(changes)) {}

  FileDescriptor directory_;
  FileDescriptor changes_;
};

/// Creates nothing.
Result<Services> read_stored_services(const std::string& mount_point);

/// Waits until no node runs the service, and blocks its start while the descriptor is open. Fails with ETIMEDOUT.
Result<FileDescriptor> wait_until_free(const std::string& mount_point, const std::string& name, Duration limit);

}  // namespace corral
