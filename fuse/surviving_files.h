/// Open files that go on in the mount's next life (mount option onloss=wait): the disks of guests.
///
/// A file survives if nothing of it was lost, no other node has changed or locked it meanwhile, and the next life gets
/// all locks that processes had on it. That is known of two kinds:
///
/// - Written with O_DIRECT alone. Such a file has a stamp, and all its changes are stable (fs/file_stamps.h).
/// - Only read, as backing files are, with fcntl locks for reading at most. Its ctime must be that of its opening.
///
/// A file written through the kernel's pages does not survive, even if it was synced. Its process may have written to
/// other files, and closed them, as PostgreSQL does. EIO on the open ones is all that tells it that these are lost.
///
/// The order is lose(), take_back(), resume(). Requests for these files wait meanwhile: waiting_requests.h.
#pragma once

#include <cstdint>
#include <map>
#include <vector>

#include "fs/filesystem.h"
#include "fuse/requests/lock_requests.h"

namespace corral {

class SurvivingFiles {
 public:
  SurvivingFiles(LockRequests& locks, Logger log) : locks_(locks), log_(std::move(log)) {}

  /// Whether a file that is opened with these flags (O_*) needs a stamp to survive.
  static bool needs_stamp(std::uint32_t flags);
  struct Opening {
    std::uint64_t handle;
    std::uint32_t flags;
    std::uint32_t thread;
    WallTime changed_at;
  };
  void opened(const Inode& inode, const Opening& opening);
  void closed(BlockNo inode, std::uint64_t handle);
  bool is_open(BlockNo inode, std::uint64_t handle) const;
  /// The open flags of a file that survives, by handle.
  const std::map<std::uint64_t, std::uint32_t>& handles(BlockNo inode) const { return files_.at(inode).flags; }
  /// As far as is known now.
  bool may_survive(BlockNo inode) const;
  /// The process that opened the file for O_DIRECT last; 0 if there is none.
  std::uint32_t opener(BlockNo inode) const;

  /// The life is lost: forgets the files that cannot survive.
  void lose();
  void give_up(BlockNo inode) { files_.erase(inode); }
  void give_up_all() { files_.clear(); }
  /// Files that do not survive, and on which processes still take themselves to have locks.
  std::vector<BlockNo> with_lost_locks() const;

  /// Takes the locks anew and looks at each file; gives up those that others have used. The references keep the rest
  /// from being freed until resume(). After an error this life may hold locks for no process, and must end.
  Task<Result<std::vector<InodeRef>>> take_back(Filesystem& next);
  /// Counts the files as open, and returns them. Nothing may have been awaited since take_back().
  std::vector<BlockNo> resume(Filesystem& next);

 private:
  struct Identity {
    std::uint64_t formal_number = 0;
    std::uint64_t stamp = 0;
    WallTime changed_at;  ///< counts where there is no stamp
  };
  struct File {
    Identity identity;
    std::map<std::uint64_t, std::uint32_t> flags;  ///< by handle
    std::uint32_t page_writers = 0;                ///< of these, those that keep it from surviving
    std::uint32_t opener = 0;
  };
  Task<Result<InodeRef>> take_back(Filesystem& next, BlockNo inode, Identity identity);
  std::vector<BlockNo> inodes() const;

  LockRequests& locks_;
  Logger log_;
  std::map<BlockNo, File> files_;
};

}  // namespace corral
