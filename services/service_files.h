/// The services that are written down on a mounted volume. Commands are run as root on every node, so nothing is
/// believed that anybody but root could have written.
#pragma once

#include <map>
#include <string>

#include "fs/filesystem.h"
#include "services/service.h"

namespace corral {

struct ServiceFile {
  Result<Service> service;  ///< or why it cannot be used
  BlockNo lock{0};          ///< the file whose flock the node has that runs the service; 0: there is none
};

/// By their names. Errors: why none can be read; a volume without any is no error.
Task<Result<std::map<std::string, ServiceFile>>> read_service_files(Filesystem& filesystem);
/// One of them, as it is now.
Task<Result<ServiceFile>> read_service_file(Filesystem& filesystem, std::string name);

}  // namespace corral
