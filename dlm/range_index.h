/// An interval tree of the ranges that many owners hold on one file. A pure data structure.
///
/// It is an AVL tree, ordered by first byte and then by owner. Each node knows the range of its subtree that ends last,
/// and the one that ends last among those of the other owners. A query can therefore leave out the asking owner, and
/// still takes logarithmic time for each range that it returns.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "dlm/range.h"

namespace corral::dlm {

/// The two ranges of different owners that contain a byte and end last. The pointers last until the next change.
struct RangeCover {
  const HeldRange* furthest = nullptr;
  const HeldRange* of_another = nullptr;

  void add(const HeldRange* held);
};

class RangeIndex {
 public:
  /// The owner must have no other range with this first byte.
  void insert(const HeldRange& held);
  /// The range must exist.
  void erase(const RangeOwner& owner, std::uint64_t first);

  /// Appends up to `most` ranges of other owners that overlap `wanted`, in the tree's order.
  void find(const HeldRange& wanted, std::size_t most, std::vector<HeldRange>& found) const;
  /// One of those ranges, or null. It is the one nearest to the root, so it tends to be in the middle of them.
  const HeldRange* find_any(const HeldRange& wanted) const;
  void add_cover(std::uint64_t byte, RangeCover& cover) const;
  /// Appends the owners of the ranges that overlap `bytes`, unless an earlier call with this `sweep` has returned them.
  /// A sweep's number is not 0, and the tree must not change while it lasts.
  void sweep(std::uint64_t sweep, Range bytes, std::vector<RangeOwner>& found);

 private:
  using Link = std::uint32_t;
  static constexpr Link kNone = ~Link{0};
  struct Node {
    HeldRange held;
    Link left = kNone;
    Link right = kNone;
    Link furthest = kNone;
    Link of_another = kNone;
    int height = 1;
    std::uint64_t returned_in = 0;  ///< the last sweep that returned this range
    std::uint64_t entered_in = 0;   ///< the sweep for which `unswept_end` is valid
    std::uint64_t unswept_end = 0;  ///< one past the last byte of the subtree's ranges that it has not returned
  };

  int height(Link at) const { return at == kNone ? 0 : nodes_[at].height; }
  bool reaches(Link at, const HeldRange& wanted) const;
  std::uint64_t unswept_end(Link at, std::uint64_t sweep) const;
  void summarize(Link at);
  Link rotate(Link at, Link Node::* up, Link Node::* down);
  Link balance(Link at);
  Link insert_below(Link at, Link added);
  Link erase_below(Link at, const RangeOwner& owner, std::uint64_t first);
  Link detach_first(Link at, Link& detached);
  void find_below(Link at, const HeldRange& wanted, std::size_t& most, std::vector<HeldRange>& found) const;
  void sweep_below(Link at, std::uint64_t sweep, Range bytes, std::vector<RangeOwner>& found);

  std::vector<Node> nodes_;
  Link root_ = kNone;
  Link unused_ = kNone;  ///< a list through Node::left
};

}  // namespace corral::dlm
