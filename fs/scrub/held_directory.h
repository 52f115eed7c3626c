/// A directory that no node frees while a scrub works in it. It holds no inode glock between calls.
#pragma once

#include <deque>
#include <memory>
#include <string>

#include "fs/core/filesystem.h"

namespace corral::scrub {

/// The way to an inode is damaged or has changed, as opposed to a failure of the disk or of this node.
template <class T>
bool is_dead_end(const Result<T>& result) {
  const int code = result ? 0 : result.error().code();
  return is_damage(result) || code == ENOENT || code == ESTALE || code == ENOTDIR;
}

class HeldDirectory {
 public:
  using Pointer = std::unique_ptr<HeldDirectory>;
  /// ESTALE or ENOTDIR if the block is no directory any more.
  static Task<Result<Pointer>> at(Filesystem& filesystem, BlockNo address);
  Task<Result<Pointer>> child(std::string name) const;
  ~HeldDirectory();
  HeldDirectory(const HeldDirectory&) = delete;
  HeldDirectory& operator=(const HeldDirectory&) = delete;

  const InodeRef& inode() const { return inode_; }
  Task<Result<BlockNo>> find(std::string name) const;

  struct Name {
    std::string text;
    BlockNo address;
    DirectoryCookie place = 0;
  };
  /// The next few names from the cookie on, without "." and "..". It skips damaged leaves. Empty at the end.
  Task<Result<std::deque<Name>>> list(DirectoryCookie cookie) const;
  /// ENOENT if no entry points to the inode.
  Task<Result<std::string>> name_of(BlockNo inode) const;
  /// From the volume's root, which itself has an empty path.
  Task<Result<std::string>> path() const;

  /// Stands for the master directory in paths.
  static constexpr const char* kSystemPath = "(system)";

 private:
  HeldDirectory(Filesystem& filesystem, InodeRef inode);
  static Task<Result<Pointer>> hold(Filesystem& filesystem, const LockedInode& locked);

  Filesystem& fs_;
  InodeRef inode_;
};

}  // namespace corral::scrub
