/// Creates the local file in which a snapshot keeps old data.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral {

struct StoreFile {
  FileDescriptor file;  ///< it has no name, so it disappears with its last user, even in a power cut
  std::uint64_t limit_bytes = 0;
};

/// The default limit is half of the directory's free space.
Result<StoreFile> create_store_file(const std::string& directory, std::optional<std::uint64_t> limit_bytes);

}  // namespace corral
