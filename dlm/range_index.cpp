#include "dlm/range_index.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "base/check.h"

namespace corral::dlm {

void RangeCover::add(const HeldRange* held) {
  if (furthest == nullptr || held->range.last > furthest->range.last) {
    if (furthest != nullptr && furthest->owner != held->owner) of_another = furthest;
    furthest = held;
  } else if ((of_another == nullptr || held->range.last > of_another->range.last) && held->owner != furthest->owner) {
    of_another = held;
  }
}

/// Computes the node's height and furthest ranges from those of its children.
void RangeIndex::summarize(Link at) {
  Node& node = nodes_[at];
  const auto ends_later = [this](Link one, Link other) {
    return one != kNone && (other == kNone || nodes_[one].held.range.last > nodes_[other].held.range.last);
  };
  node.height = 1 + std::max(height(node.left), height(node.right));
  node.furthest = at;
  for (const Link child : {node.left, node.right})
    if (child != kNone && ends_later(nodes_[child].furthest, node.furthest)) node.furthest = nodes_[child].furthest;
  const RangeOwner& owner = nodes_[node.furthest].held.owner;
  node.of_another = node.held.owner != owner ? at : kNone;
  for (const Link child : {node.left, node.right}) {
    if (child == kNone) continue;
    const Node& below = nodes_[child];
    const Link other = nodes_[below.furthest].held.owner != owner ? below.furthest : below.of_another;
    if (ends_later(other, node.of_another)) node.of_another = other;
  }
}

/// The child on the side `up` takes the node's place, and is returned.
RangeIndex::Link RangeIndex::rotate(Link at, Link Node::* up, Link Node::* down) {
  const Link child = nodes_[at].*up;
  nodes_[at].*up = std::exchange(nodes_[child].*down, at);
  summarize(at);
  summarize(child);
  return child;
}

RangeIndex::Link RangeIndex::balance(Link at) {
  Node& node = nodes_[at];
  const int excess = height(node.left) - height(node.right);
  if (excess >= -1 && excess <= 1) {
    summarize(at);
    return at;
  }
  const auto high = excess > 0 ? &Node::left : &Node::right;
  const auto low = excess > 0 ? &Node::right : &Node::left;
  const Node& child = nodes_[node.*high];
  if (height(child.*low) > height(child.*high)) node.*high = rotate(node.*high, low, high);
  return rotate(at, high, low);
}

void RangeIndex::insert(const HeldRange& held) {
  Link added = unused_;
  if (added == kNone) {
    added = static_cast<Link>(nodes_.size());
    nodes_.emplace_back();
  }
  unused_ = nodes_[added].left;
  nodes_[added] = {.held = held, .furthest = added};
  root_ = insert_below(root_, added);
}

RangeIndex::Link RangeIndex::insert_below(Link at, Link added) {
  if (at == kNone) return added;
  Node& node = nodes_[at];
  const HeldRange& held = nodes_[added].held;
  const auto order = std::tie(held.range.first, held.owner) <=> std::tie(node.held.range.first, node.held.owner);
  CHECK_INVARIANT(std::is_neq(order));
  Link& child = std::is_lt(order) ? node.left : node.right;
  child = insert_below(child, added);
  return balance(at);
}

void RangeIndex::erase(const RangeOwner& owner, std::uint64_t first) {
  root_ = erase_below(root_, owner, first);
  if (root_ == kNone) *this = {};
}

RangeIndex::Link RangeIndex::erase_below(Link at, const RangeOwner& owner, std::uint64_t first) {
  CHECK_INVARIANT(at != kNone);
  Node& node = nodes_[at];
  const auto order = std::tie(first, owner) <=> std::tie(std::as_const(node).held.range.first, node.held.owner);
  if (std::is_neq(order)) {
    Link& child = std::is_lt(order) ? node.left : node.right;
    child = erase_below(child, owner, first);
    return balance(at);
  }
  const Link left = std::exchange(node.left, std::exchange(unused_, at));
  if (node.right == kNone) return left;
  Link successor = kNone;
  const Link right = detach_first(node.right, successor);
  nodes_[successor].left = left;
  nodes_[successor].right = right;
  return balance(successor);
}

RangeIndex::Link RangeIndex::detach_first(Link at, Link& detached) {
  Node& node = nodes_[at];
  if (node.left == kNone) {
    detached = at;
    return node.right;
  }
  node.left = detach_first(node.left, detached);
  return balance(at);
}

/// Whether the subtree has a range of another owner that ends at or after the first byte of `wanted`.
bool RangeIndex::reaches(Link at, const HeldRange& wanted) const {
  if (at == kNone) return false;
  const Node& node = nodes_[at];
  const Link other = nodes_[node.furthest].held.owner != wanted.owner ? node.furthest : node.of_another;
  return other != kNone && nodes_[other].held.range.last >= wanted.range.first;
}

void RangeIndex::find(const HeldRange& wanted, std::size_t most, std::vector<HeldRange>& found) const {
  find_below(root_, wanted, most, found);
}

void RangeIndex::find_below(Link at, const HeldRange& wanted, std::size_t& most, std::vector<HeldRange>& found) const {
  if (most == 0 || !reaches(at, wanted)) return;
  const Node& node = nodes_[at];
  find_below(node.left, wanted, most, found);
  if (most == 0 || node.held.range.first > wanted.range.last) return;
  if (node.held.range.last >= wanted.range.first && node.held.owner != wanted.owner) {
    found.push_back(node.held);
    --most;
  }
  find_below(node.right, wanted, most, found);
}

const HeldRange* RangeIndex::find_any(const HeldRange& wanted) const {
  for (Link at = root_; reaches(at, wanted);) {
    const Node& node = nodes_[at];
    if (node.held.range.overlaps(wanted.range) && node.held.owner != wanted.owner) return &node.held;
    at = node.held.range.first > wanted.range.last || reaches(node.left, wanted) ? node.left : node.right;
  }
  return nullptr;
}

void RangeIndex::add_cover(std::uint64_t byte, RangeCover& cover) const {
  const auto add = [&](Link at) {
    if (at != kNone && nodes_[at].held.range.last >= byte) cover.add(&nodes_[at].held);
  };
  for (Link at = root_; at != kNone;) {
    const Node& node = nodes_[at];
    if (node.held.range.first > byte) {
      at = node.left;
      continue;
    }
    add(at);
    if (node.left != kNone) {
      add(nodes_[node.left].furthest);
      add(nodes_[node.left].of_another);
    }
    at = node.right;
  }
}

std::uint64_t RangeIndex::unswept_end(Link at, std::uint64_t sweep) const {
  if (at == kNone) return 0;
  const Node& node = nodes_[at];
  return node.entered_in == sweep ? node.unswept_end : nodes_[node.furthest].held.range.last + 1;
}

void RangeIndex::sweep(std::uint64_t sweep, Range bytes, std::vector<RangeOwner>& found) {
  CHECK_INVARIANT(sweep != 0);
  sweep_below(root_, sweep, bytes, found);
}

void RangeIndex::sweep_below(Link at, std::uint64_t sweep, Range bytes, std::vector<RangeOwner>& found) {
  if (unswept_end(at, sweep) <= bytes.first) return;
  Node& node = nodes_[at];
  sweep_below(node.left, sweep, bytes, found);
  if (node.held.range.overlaps(bytes) && std::exchange(node.returned_in, sweep) != sweep)
    found.push_back(node.held.owner);
  if (node.held.range.first <= bytes.last) sweep_below(node.right, sweep, bytes, found);
  const std::uint64_t own_end = node.returned_in == sweep ? 0 : node.held.range.last + 1;
  node.unswept_end = std::max({own_end, unswept_end(node.left, sweep), unswept_end(node.right, sweep)});
  node.entered_in = sweep;
}

}  // namespace corral::dlm
