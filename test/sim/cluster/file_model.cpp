#include "test/sim/cluster/file_model.h"

#include "test/sim/cluster/trace.h"

namespace corral::sim {

namespace {
std::uint32_t slot_count(const FileModel::Candidates& slots) {
  return slots.empty() ? 0 : slots.back().slot + 1;
}

/// From `size` on; where `slots` is sorted, so is what is left.
void cut(FileModel::Candidates& slots, std::uint32_t size) {
  slots.erase(std::ranges::lower_bound(slots, size, {}, &FileModel::Candidate::slot), slots.end());
}
}  // namespace

std::uint64_t FileModel::State::fingerprint() const {
  std::uint64_t fingerprint = owner;
  const auto add = [&fingerprint](const auto& set) {
    fingerprint = digest(std::as_bytes(std::span(set.data(), set.size())), fingerprint);
  };
  add(now.sizes);
  add(now.slots);
  add(unflushed);
  if (owner == 0) return fingerprint;
  add(at_death.sizes);
  add(at_death.slots);
  return fingerprint;
}

/// Each of the nodes that die with the disk has a death of its own: the next one changes nothing more.
void FileModel::lose_power(State& state) {
  cut(state.unflushed, slot_count(state.now.slots));
  merge(state.now.slots, state.unflushed);
  state.unflushed = state.now.slots;
}

/// New slots are zeros.
void FileModel::resize(Candidates& slots, std::uint32_t size) {
  cut(slots, size);
  for (std::uint32_t slot = slot_count(slots); slot < size; ++slot)
    slots.push_back({slot, 0});
}

/// What was a mixture before may be mixed with something newer.
bool FileModel::holds_part(SlotValue candidate, SlotValue part) const {
  if (candidate == part) return true;
  return candidate >= kMixed && std::ranges::find(mixtures_.parts(candidate), part) != mixtures_.parts(candidate).end();
}

/// `candidates`: all of one slot.
bool FileModel::may_hold(std::span<const Candidate> candidates, SlotValue value) const {
  if (std::ranges::find(candidates, value, &Candidate::value) != candidates.end()) return true;
  if (value < kMixed || candidates.size() == 1) return false;
  return std::ranges::all_of(mixtures_.parts(value), [&](SlotValue part) {
    return std::ranges::any_of(candidates, [&](const Candidate& one) { return holds_part(one.value, part); });
  });
}

bool FileModel::reads_as(Contents& contents, const std::vector<SlotValue>& seen) const {
  Candidates read;
  std::span<const Candidate> rest(contents.slots.data(), contents.slots.size());
  for (std::uint32_t slot = 0; slot < seen.size(); ++slot) {
    const auto end = std::ranges::find_if(rest, [slot](const Candidate& one) { return one.slot != slot; });
    const auto count = static_cast<std::size_t>(end - rest.begin());
    if (!may_hold(rest.first(count), seen[slot])) return false;
    rest = rest.subspan(count);
    read.push_back({slot, seen[slot]});
  }
  contents.slots = std::move(read);
  return true;
}

void FileModel::change(State& state, const Operation& operation) const {
  using Kind = Operation::Kind;
  const std::uint32_t size = state.now.sizes.front();
  resize(state.now.slots, size);
  if (state.owner == 0) {
    state.owner = operation.life;
    state.at_death = state.now;
  }
  if (power_cuts_) merge(state.unflushed, state.now.slots);
  std::uint32_t first = operation.first;
  std::uint32_t end = first + operation.count;
  if (operation.kind == Kind::append) {
    first = size;
    end = size + 1;
  }
  if (operation.kind == Kind::truncate) {
    // What is cut off within a block is zeroed as data, which lands before the size does (data=ordered).
    Candidates zeros;
    for (std::uint32_t slot = operation.count; slot < slot_count(state.at_death.slots); ++slot)
      zeros.push_back({slot, 0});
    merge(state.at_death.slots, zeros);
    state.now.sizes = {operation.count};
    resize(state.now.slots, operation.count);
  } else {
    state.now.sizes = {std::max(size, end)};
    resize(state.now.slots, std::max(size, end));
    // What is written to holds one value from now on, whatever it may have held.
    auto& slots = state.now.slots;
    const Candidates before = operation.torn ? slots : Candidates();
    const auto from = std::ranges::lower_bound(slots, first, {}, &Candidate::slot);
    const auto to = std::ranges::lower_bound(slots, end, {}, &Candidate::slot);
    auto next = slots.erase(from, to);
    for (std::uint32_t slot = first; slot < end; ++slot)
      next = std::next(slots.insert(next, {slot, operation.value}));
    merge(slots, before);
    // The file does not grow over a new block that the disk has refused.
    if (operation.torn) merge(state.now.sizes, Sizes{size});
  }
  merge(state.at_death.sizes, state.now.sizes);
  merge(state.at_death.slots, state.now.slots);
  if (power_cuts_) merge(state.unflushed, state.now.slots);
}

}  // namespace corral::sim
