/// Keeps the kernel's i_nlink from reaching 0 for a file that still has a name. link(2) would refuse that file.
///
/// The kernel decrements i_nlink when the thread applies the reply to an UNLINK, or to a RENAME over a name
/// (fuse_entry_unlinked() in fs/fuse/dir.c; fuse_unlink() in Linux 5.10). If it takes the new count from another reply
/// first, it counts the removal twice. So the kernel must discard a reply with a lower count while a removal may be
/// unapplied. The thread's next request proves that it is applied, and so does taking the directory's lock.
///
/// The kernel's count may also lack a link that another node has made. If the decrement could then reach 0, the reply
/// to the removal waits until the kernel has taken the count from before the removal.
#pragma once

#include <cstdint>
#include <memory>
#include <set>
#include <unordered_map>
#include <vector>

#include "fs/fuse/cache/cache_context.h"

namespace corral {

class CachedFile;

class LinkCounts {
 public:
  explicit LinkCounts(CacheContext& context) : context_(context), corrected_(context.executor) {}
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);

  /// A request has arrived that may remove a name from this directory.
  void removing(BlockNo directory, std::uint32_t thread);
  /// Before the reply to that request, if the file has `nlink` names left. The caller holds the file's inode lock.
  Task<void> removed(std::shared_ptr<CachedFile> file, std::uint32_t nlink);
  /// Replies to GETATTR and LOOKUP wait meanwhile. Each one would make the kernel discard the correction.
  bool is_correcting(BlockNo inode) const { return correcting_.contains(inode); }
  Signal& corrected() { return corrected_; }
  /// The thread has sent a synchronous request.
  void heard_from(std::uint32_t thread);
  /// Before a reply to GETATTR or LOOKUP. Returns false if the kernel must discard it.
  bool may_tell(const Attributes& attributes, bool is_certain);
  /// No removal of the file's names is unapplied. Unless `is_certain`, the kernel may discard this count.
  void told(const Attributes& attributes, bool is_certain);
  /// A count that the file has had, and that the kernel may take at any time.
  std::uint32_t safe_count(const Attributes& attributes) const;
  void forget(BlockNo inode) { linked_.erase(inode); }

 private:
  struct Removal {
    BlockNo directory;
    std::uint32_t thread = 0;
    std::uint64_t number = 0;
  };
  /// A file that the kernel knows with several names.
  struct Linked {
    std::uint32_t told = 0;
    std::uint32_t least = 1;  ///< i_nlink is not below this, once all removals are applied
    std::uint32_t last_read = 0;
    std::uint64_t last_removal = 0;  ///< the newest one that `last_read` may include
  };

  void prove_in_background();
  Task<void> prove();

  CacheContext& context_;
  std::vector<Removal> unapplied_;  ///< oldest first
  std::unordered_map<BlockNo, Linked> linked_;
  std::multiset<BlockNo> correcting_;
  Signal corrected_;
  std::uint64_t removals_ = 0;
  bool proving_ = false;
};

}  // namespace corral
