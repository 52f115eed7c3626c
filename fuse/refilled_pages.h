/// Pages that the kernel may have filled anew while a write(2) had its bytes in the old ones.
///
/// write(2) puts its bytes into a page, lets go of the page, and then sends them (fuse_fill_write_pages()). Its thread
/// may wait for a processor in between. If the page is dropped and filled anew meanwhile, this process has not heard of
/// the bytes, and the new page lacks them. So what is filled after a drop is remembered here for the next WRITE.
///
/// Only the next one can be concerned: write(2) keeps the inode's lock until it is answered.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <vector>

#include "base/clock.h"
#include "base/strong.h"

namespace corral {

class RefilledPages {
 public:
  struct Range {
    std::uint64_t begin;
    std::uint64_t end;
  };

  /// Pages of a file that is open for writing are being dropped.
  void note_drop(BlockNo inode, Time now);
  /// All that was filled before `begun` has been dropped.
  void note_gone(BlockNo inode, Time begun);
  /// A READ is answered.
  void note_fill(BlockNo inode, Range pages, Time now);
  /// A request is answered for which a process has the inode's lock, or no process can write to the file any more.
  void forget(BlockNo inode) { files_.erase(inode); }

  struct Suspects {
    Range pages;
    Time filled;  ///< the last of them
  };
  /// The pages that may lack the bytes of a WRITE which has just arrived.
  std::optional<Suspects> suspects(BlockNo inode, Range written, Time now) const;

 private:
  struct Fill {
    Range pages;
    Time at;
  };
  struct File {
    Time dropped;
    std::vector<Fill> fills;
  };
  std::map<BlockNo, File> files_;
};

}  // namespace corral
