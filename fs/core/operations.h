/// The operations of a mounted filesystem, as the FUSE front (and the simulator) calls them: paths are already resolved
/// to inodes, permissions of the caller were checked by the kernel (default_permissions, POSIX ACLs); what remains is
/// POSIX's meaning of each operation, errno for errno.
///
/// Every inode is named by its block address (FUSE node id; FUSE's root id 1 is translated by the front). A successful
/// lookup-like operation (those that return Entry) counts one kernel reference on the inode; inodes.forget() gives it
/// back.
#pragma once

#include <cstdint>

#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/operations/attribute_operations.h"
#include "fs/core/operations/file_operations.h"
#include "fs/core/operations/kernel_inodes.h"
#include "fs/core/operations/name_operations.h"
#include "fs/core/operations/types.h"

namespace corral {

class Filesystem;

class Operations {
 public:
  explicit Operations(Filesystem& filesystem)
      : inodes(filesystem),
        names(filesystem, inodes),
        attributes(filesystem, inodes),
        files(filesystem, inodes, attributes),
        fs_(filesystem) {}
  Operations(const Operations&) = delete;  // its parts refer to each other
  Operations& operator=(const Operations&) = delete;

  KernelInodes inodes;
  NameOperations names;
  AttributeOperations attributes;
  FileOperations files;

  // On the whole filesystem

  Task<Result<>> sync();  ///< syncfs: everything written so far is stable
  struct Statistics {
    std::uint64_t blocks, free_blocks, inodes, free_inodes;
    std::uint32_t block_size_bytes, name_max_bytes;
    std::uint64_t available_blocks;  ///< less than free_blocks where a project's limit exceeds the volume's space
  };
  Task<Result<Statistics>> statistics();
  /// statfs(2): the limits and usage of the inode's project, if it is in one.
  Task<Result<Statistics>> statistics(BlockNo inode);
  Task<Result<std::uint64_t>> trim(std::uint64_t start_bytes, std::uint64_t length_bytes, std::uint64_t minimum_bytes);

 private:
  Filesystem& fs_;
};

}  // namespace corral
