/// The directory listings that the kernel caches on a cluster mount (FOPEN_CACHE_DIR).
///
/// The kernel appends the entries of each READDIR reply to the directory's pages, and uses them once an empty reply has
/// completed the listing. It starts over if a page is missing, or if this node has changed the directory
/// (fuse_readdir_cached() in fs/fuse/readdir.c). So dropping the pages invalidates a listing, unless a reply that is
/// not applied yet brings them back.
///
/// Therefore only one handle of a directory uses the cache at a time. Its next request proves that its last reply is
/// applied, and so does its release.
#pragma once

#include <cstdint>
#include <unordered_map>
#include <vector>

#include "fs/fuse/cache/cache_context.h"

namespace corral {

class Listings {
 public:
  explicit Listings(CacheContext& context) : context_(context) {}
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);

  /// Before the reply to OPENDIR. Returns true if this handle may use the cache.
  Task<bool> open(BlockNo directory, std::uint64_t handle);
  void release(BlockNo directory, std::uint64_t handle);
  /// Before an empty reply to READDIR, which is sent without suspending afterwards.
  Task<void> before_end(BlockNo directory, std::uint64_t handle);
  /// The directory may change without the kernel's knowledge. Returns when no handle can read the cached entries.
  Task<void> invalidate(BlockNo directory);
  bool contains(BlockNo directory) const { return listings_.contains(directory); }
  std::vector<BlockNo> directories() const;
  void forget(BlockNo directory) { listings_.erase(directory); }

 private:
  struct Listing {
    std::uint64_t handle = 0;  ///< the one that uses the cache, or 0
    bool outdated = false;     ///< the pages, or a reply in flight, may have entries that are no longer true
    bool complete = false;     ///< the kernel may use the pages
  };
  Listing* find(BlockNo directory);
  Task<void> drop_pages(BlockNo directory, bool is_only_reader);

  CacheContext& context_;
  std::unordered_map<BlockNo, Listing> listings_;
};

}  // namespace corral
