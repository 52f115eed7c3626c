// Everything that can be seen in the directory of a round, and how two such views differ.
#pragma once

#include <map>

#include "test/differential/late/calls.h"

namespace differential::late {

struct NameState {
  /// What readdir, lstat, readlink and getxattr say, apart from the times.
  std::string attributes;
  int64_t atime = 0, mtime = 0;
  std::vector<ByteRun> contents;
};

using TreeState = std::map<std::string, NameState>;

struct Discrepancy {
  std::string text;
  /// For contents or a size: the first offset in the file that differs.
  std::optional<uint64_t> offset = {};
  /// How much longer the file is on ext4.
  uint64_t excess = 0;
};

constexpr uint64_t excess_of(uint64_t ext4, uint64_t found) {
  return ext4 - std::min(ext4, found);
}

/// `open_flags` is 0 or O_DIRECT. Throws std::system_error.
TreeState take_snapshot(const std::string& directory, int open_flags);
std::optional<Discrepancy> compare(const TreeState& found, const TreeState& ext4);

/// Throws std::system_error with errno unless `succeeded`.
void require(bool succeeded, std::string_view call, std::string_view path = "");

}  // namespace differential::late
