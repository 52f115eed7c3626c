/// What the FUSE server must know of its volume even while no incarnation serves.
#pragma once

#include <cstdint>

#include "fs/core/filesystem.h"

namespace corral {

struct VolumeFacts {
  BlockNo root;
  std::uint32_t block_size = 0;
  bool shared = false;  ///< a cluster mount
  bool read_only = false;
  std::uint64_t cache_bytes = 0;

  static VolumeFacts of(Filesystem& filesystem) {
    const Volume& volume = filesystem.volume();
    return {.root = filesystem.root(),
            .block_size = volume.geometry.block_size(),
            .shared = filesystem.glocks().clustered(),
            .read_only = volume.options.read_only,
            .cache_bytes = volume.options.cache_bytes};
  }
};

}  // namespace corral
