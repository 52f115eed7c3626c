/// The kernel's caches and open handles of one inode, as far as the server knows them. fs/fuse/cache/ keeps them true.
#pragma once

#include <cstdint>
#include <memory>

#include "base/clock.h"
#include "base/strong.h"
#include "fs/fuse/kernel/kernel_control.h"
#include "fs/fuse/state/kernel_size.h"

namespace corral {

class CachedFile;

/// What the kernel may have cached of one inode, for as long as the kernel refers to it.
struct KnownToKernel {
  KernelSize size;
  std::uint64_t cached_end = 0;  ///< no page from this offset on is up to date
  std::uint64_t former_end = 0;  ///< the largest i_size that has shrunk under a reader; see PageCache::unasked()
  bool drops_all_pages = false;  ///< a truncate's reply does that, and no later page has been filled
  BlockNo created_in{};          ///< the directory, until the reply that created the inode is known to be applied
  Permissions permissions;       ///< as last told
  bool attributes = false;       ///< the kernel may have been told attributes since the last invalidation
  bool met_writer = false;       ///< for speed only: another node's writer has taken the pages from an open handle
  std::uint8_t lookups_before_lease = 1;  ///< for speed only: so many LOOKUPs give no dentry lease
  Time contended_until{};                 ///< for speed only: another node has just changed this directory
  std::weak_ptr<CachedFile> file;
};

struct HandleCounts {
  std::uint32_t all = 0;      ///< including those whose OPEN is pending
  std::uint32_t opening = 0;  ///< of `all`, those whose OPEN is pending
  std::uint32_t reading = 0;
  std::uint32_t buffered_reading = 0;  ///< readable, and not FOPEN_DIRECT_IO
  std::uint32_t writing = 0;
  std::uint32_t buffered_writing = 0;  ///< writable, and not FOPEN_DIRECT_IO
  std::uint32_t pending_writes = 0;    ///< not handles, but their WRITEs without a reply
  std::uint32_t dirtying = 0;          ///< can be mapped shared and writable
  std::uint32_t page_writing = 0;      ///< `buffered_writing` or `dirtying`: they can put new bytes into pages
  std::uint32_t upgrading = 0;         ///< of `page_writing`, those whose OPEN has yet to take the data glock
};

}  // namespace corral
