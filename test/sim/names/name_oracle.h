/// Knows which files a path may have named during a call, if the changes of each path are made one after the other.
///
/// A file's owner has its identity in the upper half, and a number that rises with each chown in the lower half. An
/// absent file has the owner 0.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <vector>

#include "test/sim/names/dentry_cache.h"

namespace corral::sim {

class NameOracle {
 public:
  using Path = DentryCache::Path;
  static constexpr unsigned kVersionBits = 16;
  static std::uint32_t identity_of(std::uint32_t owner) { return owner >> kVersionBits; }

  /// No call is in flight.
  void reset(const Path& path, std::uint32_t owner) {
    histories_[path] = {.files = {identity_of(owner)}};
    chowned(owner);
  }
  /// The file that the path has after the changes that have begun.
  std::uint32_t latest(const Path& path) const { return histories_.at(path).files.back(); }
  void begin_change(const Path& path, std::uint32_t file) { histories_.at(path).files.push_back(file); }
  void end_change(const Path& path) { histories_.at(path).oldest = histories_.at(path).files.size() - 1; }
  void chowned(std::uint32_t owner) { owners_[identity_of(owner)] = owner; }

  struct Look {
    std::size_t oldest = 0;
    std::map<std::uint32_t, std::uint32_t> owners;
  };
  Look begin_look(const Path& path) const { return {histories_.at(path).oldest, owners_}; }
  /// Whether the result is possible. Later looks must then not see an earlier file, on any node.
  bool end_look(const Path& path, const Look& look, std::uint32_t owner) {
    History& history = histories_.at(path);
    std::size_t seen = look.oldest;
    while (seen < history.files.size() && history.files[seen] != identity_of(owner))
      ++seen;
    if (seen == history.files.size()) return false;
    history.oldest = std::max(history.oldest, seen);
    const auto least = look.owners.find(identity_of(owner));
    return least == look.owners.end() || owner >= least->second;
  }

 private:
  struct History {
    std::vector<std::uint32_t> files;
    std::size_t oldest = 0;  ///< that a call which begins now may see
  };
  std::map<Path, History> histories_;
  std::map<std::uint32_t, std::uint32_t> owners_;  ///< by identity, after the chowns that have returned
};

}  // namespace corral::sim
