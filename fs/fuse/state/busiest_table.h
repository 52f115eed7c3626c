/// A hash table of bounded size that keeps its heaviest entries. When it is full, it drops the lighter half. So a busy
/// key is counted exactly from its first few uses on, however many other keys pass through.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <unordered_map>
#include <vector>

namespace corral {

/// `Value` has a member function weight().
template <class Key, class Value>
class BusiestTable {
 public:
  explicit BusiestTable(std::size_t most) : most_(most) {}

  /// Returns the entry, and whether it is new. Earlier references may become invalid.
  std::pair<Value&, bool> enter(const Key& key) {
    if (Value* known = find(key)) return {*known, false};
    if (entries_.size() >= most_) drop_lighter_half();
    return {entries_[key], true};
  }
  Value* find(const Key& key) {
    const auto found = entries_.find(key);
    return found != entries_.end() ? &found->second : nullptr;
  }
  const std::unordered_map<Key, Value>& entries() const { return entries_; }

 private:
  void drop_lighter_half() {
    std::vector<std::pair<std::uint64_t, Key>> weights;
    weights.reserve(entries_.size());
    for (const auto& [key, value] : entries_)
      weights.emplace_back(value.weight(), key);
    const auto middle = weights.begin() + static_cast<std::ptrdiff_t>(weights.size() / 2);
    std::ranges::nth_element(weights, middle);
    for (auto lighter = weights.begin(); lighter != middle; ++lighter)
      entries_.erase(lighter->second);
  }

  std::size_t most_;
  std::unordered_map<Key, Value> entries_;
};

}  // namespace corral
