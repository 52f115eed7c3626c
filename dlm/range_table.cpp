#include "dlm/range_table.h"

#include <algorithm>
#include <iterator>
#include <tuple>

#include "base/check.h"

namespace corral::dlm {

void RangeTable::add(const RangeOwner& owner, Pieces& pieces, std::uint64_t first, Piece piece) {
  pieces.emplace(first, piece);
  index_of(piece.mode).insert({owner, piece.process, piece.mode, {first, piece.last}});
  ++size_;
}

RangeTable::Pieces::iterator RangeTable::remove(const RangeOwner& owner, Pieces& pieces, Pieces::iterator piece) {
  index_of(piece->second.mode).erase(owner, piece->first);
  --size_;
  return pieces.erase(piece);
}

/// Makes `first` the beginning of a piece if it lies inside one.
void RangeTable::cut_at(const RangeOwner& owner, Pieces& pieces, std::uint64_t first) {
  auto after = pieces.lower_bound(first);
  if (after == pieces.begin()) return;
  const auto [begin, whole] = *std::prev(after);
  if (whole.last < first) return;
  remove(owner, pieces, std::prev(after));
  add(owner, pieces, begin, {first - 1, whole.mode, whole.process});
  add(owner, pieces, first, whole);
}

/// Makes one piece of the one that begins at `first` and its neighbour before, if they are alike.
void RangeTable::join_before(const RangeOwner& owner, Pieces& pieces, std::uint64_t first) {
  auto piece = pieces.find(first);
  if (piece == pieces.end() || piece == pieces.begin()) return;
  auto before = std::prev(piece);
  if (before->second.last + 1 != first || before->second.mode != piece->second.mode) return;
  const std::uint64_t begin = before->first;
  const Piece joined = piece->second;
  remove(owner, pieces, before);
  remove(owner, pieces, piece);
  add(owner, pieces, begin, joined);
}

std::optional<Range> RangeTable::change(const HeldRange& wanted, bool weaken_only) {
  const auto [first, last] = wanted.range;
  CHECK_INVARIANT(first <= last && last <= kRangeEnd);
  const RangeOwner& owner = wanted.owner;
  const bool locks = wanted.mode != RangeMode::unlocked;
  Pieces& pieces = owners_[owner];
  cut_at(owner, pieces, first);
  cut_at(owner, pieces, last + 1);
  std::optional<Range> weakened;
  for (auto piece = pieces.lower_bound(first); piece != pieces.end() && piece->first <= last;) {
    const auto [begin, old] = *piece;
    if (old.mode > wanted.mode) weakened = Range{weakened ? weakened->first : begin, old.last};
    piece = remove(owner, pieces, piece);
    if (!weaken_only || !locks) continue;
    add(owner, pieces, begin, {old.last, std::min(old.mode, wanted.mode), old.process});
    join_before(owner, pieces, begin);
  }
  if (!weaken_only && locks) {
    add(owner, pieces, first, {last, wanted.mode, wanted.process});
    join_before(owner, pieces, first);
  }
  join_before(owner, pieces, last + 1);
  if (pieces.empty()) owners_.erase(owner);
  return weakened;
}

std::optional<Range> RangeTable::set(const HeldRange& wanted) {
  return change(wanted, false);
}

void RangeTable::weaken(const HeldRange& wanted) {
  change(wanted, true);
}

/// The first `most` of each mode.
std::vector<HeldRange> RangeTable::conflicts(const HeldRange& wanted, std::size_t most) const {
  std::vector<HeldRange> found;
  if (wanted.mode != RangeMode::unlocked) writes_.find(wanted, most, found);
  if (wanted.mode == RangeMode::write) reads_.find(wanted, most, found);
  return found;
}

std::optional<HeldRange> RangeTable::conflict(const HeldRange& wanted) const {
  const std::vector<HeldRange> found = conflicts(wanted, 1);
  if (found.empty()) return std::nullopt;
  return std::ranges::min(found, {}, [](const HeldRange& held) { return std::tuple(held.range.first, held.owner); });
}

const HeldRange* RangeTable::any_conflict(const HeldRange& wanted) const {
  if (wanted.mode == RangeMode::unlocked) return nullptr;
  const HeldRange* found = writes_.find_any(wanted);
  return found == nullptr && wanted.mode == RangeMode::write ? reads_.find_any(wanted) : found;
}

RangeCover RangeTable::excluding(RangeMode mode, std::uint64_t byte) const {
  RangeCover cover;
  if (mode != RangeMode::unlocked) writes_.add_cover(byte, cover);
  if (mode == RangeMode::write) reads_.add_cover(byte, cover);
  return cover;
}

void RangeTable::sweep_conflicts(std::uint64_t sweep, const HeldRange& wanted, std::vector<RangeOwner>& found) {
  if (wanted.mode != RangeMode::unlocked) writes_.sweep(sweep, wanted.range, found);
  if (wanted.mode == RangeMode::write) reads_.sweep(sweep, wanted.range, found);
}

bool RangeTable::has(const HeldRange& wanted) const {
  auto owner = owners_.find(wanted.owner);
  if (owner == owners_.end()) return false;
  auto piece = owner->second.upper_bound(wanted.range.first);
  if (piece == owner->second.begin()) return false;
  --piece;
  return piece->second.mode == wanted.mode && piece->second.last >= wanted.range.last;
}

std::vector<RangeOwner> RangeTable::conflicting_owners(const HeldRange& wanted, std::size_t most) const {
  std::vector<RangeOwner> owners;
  for (const HeldRange& held : conflicts(wanted, most))
    if (owners.empty() || owners.back() != held.owner) owners.push_back(held.owner);
  std::ranges::sort(owners);
  owners.erase(std::ranges::unique(owners).begin(), owners.end());
  return owners;
}

std::vector<HeldRange> RangeTable::held() const {
  std::vector<HeldRange> all;
  for (const auto& [owner, pieces] : owners_) {
    for (const auto& [first, piece] : pieces)
      all.push_back({owner, piece.process, piece.mode, {first, piece.last}});
  }
  return all;
}

}  // namespace corral::dlm
