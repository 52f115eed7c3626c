#include "fs/core/operations/link_count.h"

#include "base/ondisk/dinode_times.h"

namespace corral {

bool is_protected(const LockedInode& inode) {
  return (inode.dinode().flags & (ondisk::kDinodeImmutable | ondisk::kDinodeAppendOnly)) != 0;
}

bool has_one_name(const LockedInode& inode) {
  return inode.is_directory() || inode.dinode().nlink <= 1;
}

bool drop_link(Transaction& transaction, const LockedInode& inode, WallTime time) {
  const bool last = has_one_name(inode);
  ondisk::Dinode& dinode = inode.modify(transaction);
  dinode.nlink = last ? 0u : dinode.nlink - 1;
  ondisk::set_ctime(dinode, time);
  if (last) inode.note_deleted();
  return last;
}

}  // namespace corral
