// What a run may do: its options, the kinds of calls that can be left out, and its seeded random numbers.
#pragma once

#include <algorithm>
#include <array>
#include <bitset>
#include <chrono>
#include <cmath>
#include <cstdint>
#include <initializer_list>
#include <string>
#include <string_view>
#include <vector>

namespace differential {

constexpr uint64_t kPage = 4096;
/// The alignment of direct I/O.
constexpr uint64_t kSector = 512;

// clang-format off
enum class Kind {
  read, pread, readv, write, pwrite, writev, append, rwf_append, rwf_noappend, direct, dsync, setfl, split_write,
  load, store, unsynced_store, private_map, aio, uring, sendfile, splice, copy,
  seek_end, seek_hole, fstat, stat, fionread, ftruncate, truncate, open_trunc, allocate, punch, zero_range,
  chmod, utimens, link, rename, fsync, fadvise, reopen, lock_file, bystanders, stop, slow_fault, pause, poll, count
};
constexpr std::array<std::string_view, static_cast<size_t>(Kind::count)> kKindNames = {
  "read", "pread", "readv", "write", "pwrite", "writev", "append", "rwf-append", "rwf-noappend", "direct", "dsync", "setfl", "split-write",
  "load", "store", "unsynced-store", "private-map", "aio", "uring", "sendfile", "splice", "copy",
  "seek-end", "seek-hole", "fstat", "stat", "fionread", "ftruncate", "truncate", "open-trunc", "allocate", "punch", "zero-range",
  "chmod", "utimens", "link", "rename", "fsync", "fadvise", "reopen", "lock-file", "bystanders", "stop", "slow-fault", "pause", "poll"
};
// clang-format on

enum class Pattern { sequential, one_writer, flock, fcntl, close_open, race, one_page, image };
constexpr std::array<std::string_view, 8> kPatternNames = {"sequential", "A",      "B-flock", "B-fcntl",
                                                           "B-close",    "C-race", "C-page",  "C-image"};

inline std::string_view name_of(Kind kind) {
  return kKindNames.at(static_cast<size_t>(kind));
}
inline std::string_view name_of(Pattern pattern) {
  return kPatternNames.at(static_cast<size_t>(pattern));
}

class Kinds {
 public:
  bool has(Kind kind) const { return !left_out_[static_cast<size_t>(kind)]; }
  void leave_out(Kind kind) { left_out_.set(static_cast<size_t>(kind)); }
  void add(Kind kind) { left_out_.reset(static_cast<size_t>(kind)); }

 private:
  std::bitset<kKindNames.size()> left_out_;
};

struct Options {
  std::vector<std::string> directories;
  std::vector<Pattern> patterns;
  Kinds kinds;
  uint64_t seed = 0;
  uint64_t seconds = 10;
  uint64_t first_round = 0;
  uint64_t rounds = UINT64_MAX;
  uint64_t round_ms = 1500;
  uint64_t most_steps = 1000;
  uint64_t most_failures = 1;
  uint64_t calls_shown = 40;
  uint64_t longest_delay_ms = 50;
  uint64_t hang_seconds = 5;
  uint64_t files = 2;
  /// Besides root.
  uint64_t users = 0;
  std::string at_hang;
  /// All directories are one directory of ext4, which promises less than Corral where calls race.
  bool local = false;
  /// Linux before 6.6 refuses MAP_SHARED on a FOPEN_DIRECT_IO handle (fuse_file_mmap).
  bool direct_handles_map = true;
};

/// The finalizer of SplitMix64.
constexpr uint64_t mix(uint64_t value) {
  value = (value ^ (value >> 30)) * 0xbf58476d1ce4e5b9;
  value = (value ^ (value >> 27)) * 0x94d049bb133111eb;
  return value ^ (value >> 31);
}

/// Unlike the standard distributions, it gives the same numbers with every C++ library.
class Random {
 public:
  explicit Random(uint64_t seed) : state_(mix(seed)) {}

  uint64_t next() { return mix(state_ += 0x9e3779b97f4a7c15); }
  uint64_t below(uint64_t limit) { return next() % limit; }
  uint64_t between(uint64_t least, uint64_t most) { return least + below(most - least + 1); }
  bool one_in(uint64_t count) { return below(count) == 0; }
  template <class T>
  T pick(std::initializer_list<T> values) {
    return values.begin()[below(values.size())];
  }
  /// From 1 to `most`. Every order of magnitude is equally likely.
  uint64_t magnitude(uint64_t most) {
    const double fraction = static_cast<double>(below(1 << 20)) / (1 << 20);
    return std::clamp<uint64_t>(static_cast<uint64_t>(std::pow(static_cast<double>(most + 1), fraction)), 1, most);
  }
  std::chrono::microseconds delay(const Options& options) {
    return std::chrono::microseconds(100 * magnitude(10 * options.longest_delay_ms));
  }

 private:
  uint64_t state_;
};

}  // namespace differential
