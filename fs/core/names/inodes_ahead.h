/// Inode readahead: it reads dinodes, and on a cluster mount acquires their glocks, before they are looked up.
///
/// Each inode needs two glocks (inode and iopen), and each glock costs a round trip. A directory scan would wait for
/// them one by one. Batched requests share messages, and the node that created the files flushes them in one commit.
/// While the files that are looked up are also read, their data glocks are requested too.
#pragma once

#include <cstddef>
#include <deque>
#include <memory>
#include <string_view>
#include <vector>

#include "base/async/task.h"
#include "fs/core/inode.h"
#include "fs/core/names/directory.h"
#include "fs/core/names/directory_entry.h"
#include "fs/core/names/lookup_ahead.h"
#include "fs/core/volume.h"

namespace corral {

class InodesAhead {
 public:
  InodesAhead(Volume& volume, Directories& directories);

  /// Prefetches the uncached inodes of that many entries from `cookie` on. Returns the next cookie, or 0 at the end.
  /// The guess may be wrong, so it forces only as many remote demotes as earlier hits have earned (WalkCredit). Read
  /// errors are reported at the real lookup.
  Task<DirectoryCookie> fetch(const LockedInode& directory, DirectoryCookie cookie, std::size_t entries);
  /// A process has started to list the directory. If earlier listings were followed by lookups, this one probably will
  /// be too.
  Task<void> listed(const LockedInode& directory);
  /// Call this before a looked-up inode is read, which waits for its dinode and then its iopen glock. If the lookups
  /// look like a scan, it prefetches the neighbouring entries (LookupAhead).
  Task<void> looked_up(const LockedInode& directory, std::string_view name, const DirectoryEntry& entry);
  /// A file without cached pages is being opened for reading.
  void will_read(BlockNo inode);
  /// Stops prefetching, and returns when the outstanding requests have completed, which is soon.
  Task<void> close();

 private:
  struct Fetched {
    DirectoryCookie reached;  ///< 0 at the end
    std::size_t listed;
  };
  Task<Fetched> fetch_some(const LockedInode& directory, DirectoryCookie cookie, std::size_t entries);
  Task<void> fetch_next(const LockedInode& directory, std::size_t entries);
  bool is_coming(BlockNo inode) const;
  void read(const std::vector<GlockRef>& inodes);
  void may_be_read(const DirectoryEntry& entry);
  void ask_for_data();
  Task<void> ask(GlockRef glock);
  Task<void> ask_and_read(GlockRef inode);
  Task<void> want_and_read(GlockRef inode);
  void read_soon(GlockRef inode);
  Task<void> read_what_came();

  Volume& volume_;
  Directories& directories_;
  WalkCredit credit_;
  std::deque<BlockNo> unread_;  ///< files that were just looked up or prefetched
  Time unread_until_{};
  std::size_t data_credit_ = 0;
  std::vector<GlockRef> came_;      ///< granted glocks whose dinodes will be read in one batch
  std::unique_ptr<Scope> asking_;   ///< try-locks; null after close()
  std::unique_ptr<Scope> wanting_;  ///< requests that wait for other nodes
};

}  // namespace corral
