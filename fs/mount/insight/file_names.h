/// Composes paths for a report from the names by which this node has found its inodes. It takes no glock and reads
/// nothing. A name is unknown after an upgrade or a rejoin until the next lookup, and /proc may then supply the path.
#pragma once

#include <map>
#include <set>
#include <string>

#include "fs/fuse/state/activity.h"
#include "fs/mount/insight/process_finder.h"

namespace corral {

class FileNames {
 public:
  /// A longer path loses its beginning.
  static constexpr std::size_t kPathBytesMax = 1024;

  explicit FileNames(Filesystem& filesystem) : inodes_(filesystem.inodes()), root_(filesystem.root()) {}

  /// The report will name this inode. `seen` is used if the inode has left memory.
  void want(BlockNo inode, const SeenName& seen = {});
  /// The wanted inodes, and those above them, whose own names are unknown.
  std::set<BlockNo> unnamed() const;
  void learn(const ProcessFinder::Found& processes);
  /// Escaped, from the volume's root. What is unknown reads "(inode N)".
  std::string path_of(BlockNo inode) const { return walk(inode).path; }

 private:
  struct Walked {
    std::string path;
    BlockNo unnamed{};
  };
  Walked walk(BlockNo inode) const;

  const InodeTable& inodes_;
  BlockNo root_;
  std::map<BlockNo, SeenName> wanted_;
  std::map<BlockNo, std::string> learned_;
};

/// Of two nodes' paths for one inode, the one that says more.
std::string better_path(const std::string& one, const std::string& other);

}  // namespace corral
