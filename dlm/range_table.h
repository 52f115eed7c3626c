/// The byte-range locks on one file: which owner holds which bytes in which mode. A pure data structure.
///
/// An owner's ranges do not overlap; neighbours of one mode are one range. A call takes logarithmic time for each
/// range that it changes or returns.
#pragma once

#include <cstddef>
#include <map>
#include <optional>
#include <vector>

#include "dlm/range.h"
#include "dlm/range_index.h"

namespace corral::dlm {

class RangeTable {
 public:
  bool empty() const { return owners_.empty(); }
  /// Number of ranges of all owners.
  std::size_t size() const { return size_; }

  /// Gives the owner the mode on exactly these bytes; `unlocked` takes them away. Splits and merges; checks no
  /// conflict. Returns a range around the bytes on which the owner now holds less than before, if there are any.
  std::optional<Range> set(const HeldRange& wanted);
  /// Where the owner holds more than `wanted.mode` on these bytes, it holds that from now on.
  void weaken(const HeldRange& wanted);
  /// The first range of another owner, by its first byte, that excludes `wanted`; none for `unlocked`.
  std::optional<HeldRange> conflict(const HeldRange& wanted) const;
  /// Any such range, or null. The pointer lasts until the next change.
  const HeldRange* any_conflict(const HeldRange& wanted) const;
  /// The ranges that exclude other owners from having this byte in this mode.
  RangeCover excluding(RangeMode mode, std::uint64_t byte) const;
  /// Has the owner exactly that mode on all of these bytes?
  bool has(const HeldRange& wanted) const;
  /// The owners of the ranges that exclude `wanted`, in order. At most `most` ranges of each mode are examined.
  std::vector<RangeOwner> conflicting_owners(const HeldRange& wanted, std::size_t most = SIZE_MAX) const;
  /// Appends the owner of each range that would exclude another owner from `wanted`, unless this sweep has returned
  /// that range before (RangeIndex::sweep()).
  void sweep_conflicts(std::uint64_t sweep, const HeldRange& wanted, std::vector<RangeOwner>& found);
  /// Everything, ordered by owner, then by first byte.
  std::vector<HeldRange> held() const;

 private:
  struct Piece {
    std::uint64_t last;
    RangeMode mode;
    std::uint32_t process;
  };
  using Pieces = std::map<std::uint64_t, Piece>;

  RangeIndex& index_of(RangeMode mode) { return mode == RangeMode::write ? writes_ : reads_; }
  void add(const RangeOwner& owner, Pieces& pieces, std::uint64_t first, Piece piece);
  Pieces::iterator remove(const RangeOwner& owner, Pieces& pieces, Pieces::iterator piece);
  void cut_at(const RangeOwner& owner, Pieces& pieces, std::uint64_t first);
  void join_before(const RangeOwner& owner, Pieces& pieces, std::uint64_t first);
  std::vector<HeldRange> conflicts(const HeldRange& wanted, std::size_t most) const;
  std::optional<Range> change(const HeldRange& wanted, bool weaken_only);

  std::map<RangeOwner, Pieces> owners_;
  /// The same ranges, by mode.
  RangeIndex reads_;
  RangeIndex writes_;
  std::size_t size_ = 0;
};

}  // namespace corral::dlm
