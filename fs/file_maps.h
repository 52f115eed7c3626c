/// Files that the kernel's device-mapper reads and writes past this filesystem, on this node or on others (corral map).
///
/// While a file is mapped its blocks stay where they are, and nothing of its contents is read, written or kept here:
/// requests for that, and for any change of the inode, give ETXTBSY. It has a mark: the flag "immutable" and an
/// attribute. Nodes that know no maps go by the flag alone, and give EPERM.
///
/// The mark means nothing when no node has the file mapped any more. Each that has holds the file's map lock (type
/// flock, which is used for nothing else) deferred, for as long as its life lasts. What a dead node held in that mode
/// is granted to no other before the node is fenced and its journal replayed. So a node that gets the lock exclusively
/// knows that nothing written through a map can arrive any more, and takes the mark away. Each node tries that before
/// it changes or reads the file: a node that died leaves nothing in the way.
///
/// The mark also tells whether a node that was lost may go on with the file when it is back. It has a number for each
/// mapping that was begun and not ended in order. A node that finds no other one with the map lock takes the mark away,
/// or begins it anew. So where a node finds its own number, and no other, the file is what it was: no other node has
/// read it, changed it or had it mapped since, or when the node was lost.
///
/// Order of locks: the inode's glock, exclusive, then the map lock. No node waits for the map lock while another node
/// holds it; it is only attempted, or comes at once.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <optional>
#include <vector>

#include "base/result.h"
#include "base/task.h"
#include "fs/attributes/extended_attributes.h"
#include "fs/inode.h"
#include "fs/space/allocator.h"
#include "ondisk/endian.h"

namespace corral {

class Filesystem;

/// A mapping, to one that has begun it: what its node needs to go on with the file in a later life.
struct MapClaim {
  BlockNo inode;
  std::uint64_t formal_number = 0;
  std::uint64_t number = 0;  ///< of the mapping
};

class FileMaps {
 public:
  /// Of no use to others, and hidden from them.
  static constexpr AttributeName kMark{ondisk::EaType::security, "corral.mapped"};
  /// Numbers of mappings. What does not fit is not told apart any more: kMany in every place.
  using Mark = std::array<ondisk::be64, 4>;
  static constexpr std::uint64_t kMany = ~std::uint64_t{0};

  explicit FileMaps(Filesystem& filesystem) : fs_(filesystem) {}

  /// Marks a regular file without holes. From then on it cannot be opened for writing, read or changed; only what the
  /// kernel still has in its pages of it is written. EPERM where it is immutable by itself, EALREADY where this life
  /// has it mapped, EBUSY where another node has, unless it is `shared`. What a dead node had is waited for.
  Task<Result<MapClaim>> begin(BlockNo inode, bool shared = false);
  /// As begin(), for a mapping of an earlier life of this node, whose writes have all ended. EBUSY where another node
  /// has used the file since, or had it mapped, too. What was mapped is as that life left it.
  Task<Result<>> go_on(MapClaim claim);
  /// go_on() will follow: until then no request of this node takes the mark away.
  void expect(const MapClaim& claim) { own_[claim.inode].pages_gone = true; }
  void expect_no_more(BlockNo inode) { own_.erase(inode); }
  /// The kernel's pages of the file are gone: where its blocks lie, in order. They stay there until end().
  Task<Result<std::vector<Extent>>> extents(BlockNo inode);
  /// Makes a file longer that no other node has mapped (EBUSY), with zeros; then extents() has its new blocks, too.
  Task<Result<>> grow(BlockNo inode, std::uint64_t size_bytes);
  /// Nothing reads or writes past the filesystem here any more. The mark goes with the last node that has the file
  /// mapped.
  Task<Result<>> end(BlockNo inode);
  /// Takes the mark of dead nodes away. ETXTBSY where a living one has the file mapped.
  Task<Result<>> clear(BlockNo inode);

  /// Whether a request may go on that has the inode exclusively; ETXTBSY. Takes a mark without meaning away.
  Task<Result<>> admit(const LockedInode& inode);
  Task<Result<bool>> is_marked(const LockedInode& inode);
  /// False for nearly all files, at once.
  static bool may_be_marked(const LockedInode& inode) {
    return (inode.dinode().flags & ondisk::kDinodeImmutable) != 0 && inode.dinode().eattr != 0 && inode.is_regular();
  }

  /// The mount ends, or its life is lost: its locks go. What it had marked is for others to find.
  void abandon() { own_.clear(); }

 private:
  struct Own {
    InodeRef inode;
    GlockHolder lock;
    std::uint64_t number = 0;
    bool pages_gone = false;
  };
  Task<Result<LockedInode>> lock(BlockNo inode, GlockMode mode);
  Task<Result<>> check_mappable(const LockedInode& inode);
  Task<Result<std::vector<Extent>>> find_extents(const LockedInode& inode);
  Task<Result<std::optional<Mark>>> find_mark(const LockedInode& inode);
  Task<Result<>> set_mark(const LockedInode& inode, Mark mark, bool marked);
  Task<Result<InodeRef>> find_again(MapClaim claim);
  Task<Result<>> take_back(MapClaim claim);
  Task<Result<>> own(const LockedInode& inode, std::uint64_t number);
  Task<Result<>> unmark(const LockedInode& inode);
  Task<Result<bool>> unmark_if_unused(const LockedInode& inode);
  Task<Result<bool>> is_mapped_elsewhere(const LockedInode& inode);

  Filesystem& fs_;
  std::map<BlockNo, Own> own_;  ///< mapped by this life
};

}  // namespace corral
