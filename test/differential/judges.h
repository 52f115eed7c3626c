// Judges learn of every change and observation, and fail the process when an observation is impossible.
//
// Where the order of the changes is known, LogJudge compares at once. Where writers race, RaceJudge records a short
// burst of calls, and then searches for an order that explains all of them.
#pragma once

#include <array>
#include <atomic>

#include "test/differential/choices.h"
#include "test/differential/contents.h"

namespace differential {

constexpr size_t kMostWriters = 4;

class Judge {
 public:
  virtual ~Judge() = default;
  virtual void begin_change(const Change& change) = 0;
  virtual void end_change() = 0;
  virtual void begin_observation() = 0;
  virtual void end_observation(const Observation& observation) = 0;
};

/// Changes that were made one after the other. It is in shared memory.
struct Log {
  static constexpr size_t kCapacity = 1 << 16;
  std::atomic<size_t> begun, ended;
  Change changes[kCapacity];
};
/// Changes in different logs touch different bytes, and leave the size alone.
using Logs = std::array<Log, kMostWriters>;

class LogJudge : public Judge {
 public:
  LogJudge(Logs& logs, uint64_t capacity, uint64_t folio);

  void write_to_log(size_t number) { own_log_ = number; }
  /// The file after all changes that have returned.
  const Contents& contents();
  uint64_t folio() const { return folio_; }
  std::span<const Change> history() const { return {logs_[0].changes, logs_[0].begun}; }

  void begin_change(const Change& change) override;
  void end_change() override;
  void begin_observation() override;
  void end_observation(const Observation& observation) override;

 private:
  using Counts = std::array<size_t, kMostWriters>;
  Counts ended() const;
  void advance(const Counts& counts);

  Logs& logs_;
  uint64_t folio_;
  size_t own_log_ = 0;
  Contents contents_;
  Counts applied_ = {}, ended_before_ = {};
};

/// The calls of one burst. It is in shared memory.
struct Burst {
  static constexpr size_t kMostChanges = 6, kMostObservations = 16, kLongestRead = 1 << 19;
  /// Ticks of `clock`.
  struct Span {
    uint64_t began, ended;
    size_t node;
  };
  struct Changed {
    Span span;
    Change change;
  };
  struct Observed {
    Span span;
    Observation::Type type;
    bool may_continue_cached;
    uint64_t offset, asked, count;
    uint8_t found[kLongestRead];
  };

  std::atomic<uint64_t> clock;
  std::atomic<size_t> changes, observations;
  Changed changed[kMostChanges];
  Observed observed[kMostObservations];
};

class RaceJudge : public Judge {
 public:
  RaceJudge(Burst& burst, size_t node) : burst_(burst), node_(node) {}

  void begin_change(const Change& change) override;
  void end_change() override;
  void begin_observation() override;
  void end_observation(const Observation& observation) override;

  /// Finds an order of the burst's changes, adds them to the log and empties the burst. No call may be in flight, and
  /// the last observation must have read the whole file.
  /// Returns true if i_size may still be too large somewhere, because a truncate has overlapped another node's change.
  bool settle(LogJudge& log);

 private:
  Burst& burst_;
  size_t node_;
  Burst::Changed* change_ = nullptr;
  uint64_t observation_began_ = 0;
};

/// For bystanders of a race, whose calls span many bursts. It only refuses a size that the file can never have.
class BoundsJudge : public Judge {
 public:
  explicit BoundsJudge(uint64_t capacity) : capacity_(capacity) {}

  void begin_change(const Change&) override {}
  void end_change() override {}
  void begin_observation() override {}
  void end_observation(const Observation& observation) override;

 private:
  uint64_t capacity_;
};

}  // namespace differential
