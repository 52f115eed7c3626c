/// The filesystem's side of corral map: files whose blocks device-mapper accesses directly, on this or another node.
///
/// While a file is mapped, its blocks do not move and its contents are neither accessed nor cached here. Reads, writes
/// and inode changes fail with ETXTBSY. The file carries a marker: the immutable flag and an xattr. Older releases see
/// only the flag, and fail with EPERM.
///
/// The marker is stale once no node has the file mapped. Each mapping node holds the file's map lock (the otherwise
/// unused flock glock type) deferred, for the rest of its incarnation. A dead node's deferred locks stay blocked until
/// it is fenced and its journal is replayed. A node that gets the lock in EX therefore knows that no mapped write can
/// still arrive, and clears the marker. Every node tries this before it accesses the file, so a dead node leaves no
/// obstacle behind.
///
/// The marker also tells a rejoining node whether it may resume its mapping. It holds one ID for each mapping that was
/// not cleanly removed. A node that finds the map lock free clears the marker or starts a new one. So if a node finds
/// only its own ID, no other node has read, changed or mapped the file since or at the time of the loss.
///
/// Lock order: the inode's glock in EX, then the map lock. The map lock is only taken as a try-lock, or when it is
/// granted at once.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <optional>
#include <vector>

#include "base/async/task.h"
#include "base/ondisk/endian.h"
#include "base/result.h"
#include "fs/core/attributes/extended_attributes.h"
#include "fs/core/inode.h"
#include "fs/core/space/allocator.h"

namespace corral {

class Filesystem;

/// Identifies a mapping, so that a later incarnation of its node can resume it.
struct MapClaim {
  BlockNo inode;
  std::uint64_t formal_number = 0;
  std::uint64_t number = 0;  ///< the mapping's ID
};

class FileMaps {
 public:
  /// An internal xattr, hidden from applications.
  static constexpr AttributeName kMark{ondisk::EaType::security, "corral.mapped"};
  /// The IDs of the mappings. On overflow, every entry is kMany.
  using Mark = std::array<ondisk::be64, 4>;
  static constexpr std::uint64_t kMany = ~std::uint64_t{0};

  explicit FileMaps(Filesystem& filesystem) : fs_(filesystem) {}

  /// Marks a regular file without holes. It can then not be opened for writing, read or changed, except for the
  /// write-back of the kernel's dirty pages. Fails with EPERM if the file is already immutable, EALREADY if this
  /// incarnation has mapped it, and EBUSY if another node has and `shared` is false. Waits for a dead node's recovery.
  Task<Result<MapClaim>> begin(BlockNo inode, bool shared = false);
  /// Like begin(), but resumes a mapping of this node's earlier incarnation, whose writes must all have ended. Fails
  /// with EBUSY if another node has used or mapped the file since. On success the mapped contents are unchanged.
  Task<Result<>> resume(MapClaim claim);
  /// Takes over a mapping of the process before an upgrade, whose map lock this node still holds.
  Task<Result<>> inherit(MapClaim claim);
  /// Announces resume(). Until then, no local request clears the marker.
  void expect(const MapClaim& claim) { own_[claim.inode].pages_gone = true; }
  void expect_no_more(BlockNo inode) { own_.erase(inode); }
  /// Invalidates the file's page cache and returns its extents in order. They stay valid until end().
  Task<Result<std::vector<Extent>>> extents(BlockNo inode);
  /// Extends the file with zeros, after which extents() includes the new blocks. Fails with EBUSY if another node has
  /// it mapped.
  Task<Result<>> grow(BlockNo inode, std::uint64_t size_bytes);
  /// Call this when the local device does no more I/O. The last node to unmap the file clears the marker.
  Task<Result<>> end(BlockNo inode);
  /// Clears a stale marker left by dead nodes. Fails with ETXTBSY if a live node has the file mapped.
  Task<Result<>> clear(BlockNo inode);

  /// Checks whether a request that holds the inode in EX may proceed, and clears a stale marker. Fails with ETXTBSY.
  Task<Result<>> admit(const LockedInode& inode);
  Task<Result<bool>> is_marked(const LockedInode& inode);
  /// A fast check that is false for nearly all files.
  static bool may_be_marked(const LockedInode& inode) {
    return (inode.dinode().flags & ondisk::kDinodeImmutable) != 0 && inode.dinode().eattr != 0 && inode.is_regular();
  }

  /// Drops the map locks at unmount or on loss of membership. Other nodes will find and clear the markers.
  void abandon() { own_.clear(); }

 private:
  struct Own {
    InodeHold inode;
    GlockHolder lock;
    std::uint64_t number = 0;
    bool pages_gone = false;
  };
  Result<InodeHold> hold(BlockNo inode);
  Task<Result<LockedInode>> lock(const InodeHold& inode);
  Task<Result<>> check_mappable(const LockedInode& inode);
  Task<Result<std::vector<Extent>>> find_extents(const LockedInode& inode);
  Task<Result<std::optional<Mark>>> find_mark(const LockedInode& inode);
  Task<Result<>> set_mark(const LockedInode& inode, Mark mark, bool marked);
  Task<Result<InodeHold>> find_again(MapClaim claim);
  Task<Result<>> take_back(MapClaim claim);
  Task<Result<>> own(const LockedInode& inode, std::uint64_t number);
  Task<Result<>> unmark(const LockedInode& inode);
  Task<Result<bool>> unmark_if_unused(const LockedInode& inode);
  Task<Result<bool>> is_mapped_elsewhere(const LockedInode& inode);

  Filesystem& fs_;
  std::map<BlockNo, Own> own_;  ///< mapped by this incarnation
};

}  // namespace corral
