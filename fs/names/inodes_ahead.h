/// Inodes that will be asked for soon: their dinodes are read, and on a clustered mount their glocks had, while others
/// are still being answered.
///
/// Each inode costs two glocks there (inode and iopen), and each of those a message to another node and its answer. A
/// process that goes through a directory would wait for them one by one. Asked for together they share messages, and
/// the node that made the files writes all of them with one commit.
#pragma once

#include <cstddef>
#include <memory>
#include <string_view>
#include <vector>

#include "base/task.h"
#include "fs/inode.h"
#include "fs/names/directory.h"
#include "fs/names/directory_entry.h"
#include "fs/names/lookup_ahead.h"
#include "fs/volume.h"

namespace corral {

class InodesAhead {
 public:
  InodesAhead(Volume& volume, Directories& directories);

  /// Starts with the inodes of so many entries from `cookie` on that are not in memory. Returns the cookie behind them,
  /// 0 at the end. It may be a wrong guess: other nodes give up no more for it than earlier guesses have earned
  /// (WalkCredit). What cannot be read shows when it is asked for.
  Task<DirectoryCookie> fetch(const LockedInode& directory, DirectoryCookie cookie, std::size_t entries);
  /// A process has begun to list the directory. Where processes went through others before, it will look at the inodes.
  Task<void> listed(const LockedInode& directory);
  /// Before a name's inode is looked at: its dinode is waited for next, and its iopen glock after that. Where one name
  /// after the other is looked up, starts with the inodes of the names beside it (LookupAhead).
  Task<void> looked_up(const LockedInode& directory, std::string_view name, BlockNo inode);
  /// Asks for nothing any more, and returns when what was asked for is decided, which is soon.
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
  Task<void> ask(GlockRef glock);
  Task<void> ask_and_read(GlockRef inode);
  Task<void> want_and_read(GlockRef inode);
  void read_soon(GlockRef inode);
  Task<void> read_what_came();

  Volume& volume_;
  Directories& directories_;
  WalkCredit credit_;
  std::vector<GlockRef> came_;      ///< glocks of dinodes that are read in a moment, together
  std::unique_ptr<Scope> asking_;   ///< for what can be had at once; null after close()
  std::unique_ptr<Scope> wanting_;  ///< waits for other nodes
};

}  // namespace corral
