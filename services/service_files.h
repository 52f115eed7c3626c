/// Reads the service definitions of a mounted volume. Their commands run as root on every node, so a definition that
/// anyone but root could have written is rejected.
#pragma once

#include <map>
#include <string>

#include "fs/filesystem.h"
#include "services/service.h"

namespace corral {

struct ServiceFile {
  Result<Service> service;  ///< or the reason why it is unusable
  BlockNo lock{0};          ///< the inode whose flock decides which node runs the service, or 0
};

/// Returns the definitions by name. Fails if none can be read. A volume without services is not an error.
Task<Result<std::map<std::string, ServiceFile>>> read_service_files(Filesystem& filesystem);
/// Rereads one definition.
Task<Result<ServiceFile>> read_service_file(Filesystem& filesystem, std::string name);

}  // namespace corral
