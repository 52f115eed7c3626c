/// The system file "corral_services" in the master directory, which holds the definitions of all services. No path
/// leads to it, so nothing that users do with their files affects it. docs/internals/SPEC.md has the format.
///
/// The file has two copies, which are written one after the other. A crash leaves the old or the new contents, and a
/// damaged copy loses nothing.
#pragma once

#include <string>

#include "base/ondisk/service_file_name.h"
#include "fs/core/filesystem.h"

namespace corral {

using ondisk::kDefinitionFileName;

/// Fails with ENOENT if the volume has no such file, with EBADMSG if both copies are damaged, and with EPROTO if a
/// newer release has written it.
Task<Result<std::string>> read_definition_file(Filesystem& filesystem);

/// Creates the file if necessary, and returns when the contents are durable. The caller excludes other writers on all
/// nodes.
Task<Result<>> write_definition_file(Filesystem& filesystem, std::string contents);

}  // namespace corral
