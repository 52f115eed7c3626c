// What the supervisor and its lanes share: the options, the announcements of stalls, and each lane's current round.
#pragma once

#include <atomic>

#include "test/differential/late/calls.h"

namespace differential::late {

constexpr size_t kMostLanes = 32;

struct StallCommands {
  std::string name, begin, end;
};

struct Settings {
  /// The same directory through each mount.
  std::vector<std::string> mounts;
  std::string mirror;
  std::vector<StallCommands> stalls;
  std::bitset<kActions> left_out;
  uint64_t seed = 1, seconds = 10, lanes = kMostLanes, longest_stall_ms = 900, hang_seconds = 60, most_failures = 1;
  bool local = false, verify = false, verbose = false;
  /// Linux before 6.6 refuses MAP_SHARED on a FOPEN_DIRECT_IO handle.
  bool direct_handles_map = true;
};

/// A counter for whose next value other processes can wait.
class Beacon {
 public:
  uint32_t value() const { return value_; }
  void await(uint32_t least);
  void set(uint32_t value);

 private:
  std::atomic<uint32_t> value_;
};

struct LaneState {
  std::atomic<uint64_t> round;
  std::array<Record, kMostSteps> records;
  std::atomic<size_t> record_count;
  /// When the lane last began something that can hang, or 0 while it waits for the supervisor.
  std::atomic<double> busy_since;
  std::atomic<bool> awaits_stall;
};

struct SharedState {
  /// Stall number N is announced, begins and ends when these reach N.
  Beacon announced, begun, ended;
  struct Stall {
    size_t kind;
    double began, ended;
  };
  /// The latest stalls, by their number modulo the size.
  std::array<Stall, 16> stalls;
  std::atomic<bool> stopping;
  std::atomic<uint64_t> rounds, calls, failures;
  std::array<std::atomic<uint64_t>, kActions> interrupted;
  std::array<LaneState, kMostLanes> lanes;
};

/// The time between the announcement of a stall and its beginning. Calls that start in it are stalled half-way.
constexpr std::chrono::microseconds kWarning{150'000};

/// Seconds since the first call, which the supervisor makes before it forks.
double elapsed();

/// Prints the calls and the stalls of a round between two lines of text.
void print_round(const Settings& settings, const SharedState& shared, std::string_view title,
                 std::span<const Record> records, std::string_view verdict);

/// Counts a failure, and prints its round.
void report_failure(const Settings& settings, SharedState& shared, size_t lane, uint64_t round,
                    std::span<const Record> records, std::string_view text);

}  // namespace differential::late
