/// Operations on inode attributes: stat, chmod, chown, utimensat, truncate, chattr, xattrs and ACLs.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/result.h"
#include "fs/core/attributes/acl.h"
#include "fs/core/attributes/extended_attributes.h"
#include "fs/core/inode.h"
#include "fs/core/operations/kernel_inodes.h"
#include "fs/core/operations/types.h"

namespace corral {

struct AttributeChange {
  std::optional<std::uint32_t> mode;  ///< permission bits
  std::optional<std::uint32_t> uid;
  std::optional<std::uint32_t> gid;
  std::optional<std::uint64_t> size_bytes;
  std::optional<WallTime> atime;  ///< the caller resolves UTIME_NOW
  std::optional<WallTime> mtime;
  std::optional<WallTime> ctime;
  bool chosen_times = false;  ///< explicit atime or mtime, which append-only inodes refuse
  /// FATTR_KILL_SUIDGID: clear setuid, and clear setgid if the group may execute or the caller is not in the group.
  bool kill_set_ids = false;
};

class AttributeOperations {
 public:
  AttributeOperations(Filesystem& filesystem, KernelInodes& inodes) : fs_(filesystem), inodes_(inodes) {}

  Task<Result<Attributes>> get(BlockNo inode);
  Task<Result<Attributes>> set(BlockNo inode, AttributeChange change, Caller caller);
  /// Updates the atime after a read of a file, directory or symlink, as the mount option requires. Errors are ignored.
  /// A read that began some time ago passes that time, and leaves the atime alone if the inode has changed since.
  Task<void> accessed(BlockNo inode, std::optional<WallTime> read_at = std::nullopt);
  /// FS_IOC_GETFLAGS / FS_IOC_SETFLAGS (FS_*_FL bits) and FS_IOC_FSGETXATTR's xflags through them.
  Task<Result<std::uint32_t>> get_flags(BlockNo inode);
  Task<Result<>> set_flags(BlockNo inode, std::uint32_t flags, Caller caller);

  Task<Result<std::vector<std::byte>>> get_xattr(BlockNo inode, std::string name);
  Task<Result<std::vector<std::string>>> list_xattr(BlockNo inode);
  /// Also validates system.posix_acl_access and _default, and updates the mode from the access ACL. `kill_setgid` is
  /// FUSE's SETXATTR_ACL_KILL_SGID.
  Task<Result<>> set_xattr(BlockNo inode, std::string name, std::vector<std::byte> value, SetMode mode,
                           bool kill_setgid);
  Task<Result<>> remove_xattr(BlockNo inode, std::string name);

  // Helpers for data operations that hold the inode's glock

  /// Whether a read must update the atime.
  bool access_is_due(const LockedInode& inode) const;
  /// accessed() for a caller that holds the inode deferred or exclusive.
  Task<void> set_access_time(const LockedInode& inode);
  /// Whether drop_privileges() has anything to do.
  Task<bool> has_privileges(const LockedInode& inode);
  /// Removes what a write must remove: file capabilities, and the set-id bits if the kernel asks.
  Task<Result<>> drop_privileges(const LockedInode& inode, bool kill_set_ids, Caller caller);

 private:
  Task<Result<>> change_attributes(const LockedInode& inode, const AttributeChange& change, Caller caller);
  std::uint32_t without_set_ids(const LockedInode& inode, const Caller& caller) const;
  Result<AttributeName> parse_name(std::string_view full) const;
  Task<Result<>> set_acl(const LockedInode& inode, AttributeName name, std::span<const std::byte> value,
                         bool kill_setgid);
  WallTime now() const;

  Filesystem& fs_;
  KernelInodes& inodes_;
  std::optional<Attributes> root_seen_;  ///< last reported to the kernel
};

}  // namespace corral
