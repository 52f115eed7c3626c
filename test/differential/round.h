// A round tries one pattern on one new file, with processes of its own. The seed and the round's number decide its
// plan: the size of the file, the kinds of calls, and the calls of each process. Only their timing is not repeatable.
#pragma once

#include <functional>
#include <mutex>

#include <pthread.h>

#include "test/differential/choices.h"
#include "test/differential/judges.h"
#include "test/differential/trace.h"

namespace differential {

/// A mutex for processes.
class SharedMutex {
 public:
  SharedMutex();
  void lock() { pthread_mutex_lock(&mutex_); }
  void unlock() { pthread_mutex_unlock(&mutex_); }

 private:
  pthread_mutex_t mutex_;
};

/// What the processes of a round share.
struct Board {
  Trace trace;
  Logs logs;
  Burst burst;
  std::atomic<uint64_t> stamps;
  std::atomic<size_t> pollers_ready;
  std::atomic<bool> created, finished, last_burst, size_may_lag;
  pthread_barrier_t barrier;
  SharedMutex turn;
  std::atomic<int> turn_holders;

  /// It guards `mode` and `alias`.
  SharedMutex names;
  unsigned mode;
  /// The number of the file's second name, which exists if the number is odd.
  uint64_t alias, former_alias;

  // These belong to the writer that has the turn.
  /// The mtime that utimens has set, or 0 if the mtime is unknown.
  int64_t mtime;
  bool written_since_utimens;
  /// A store changes the mtime at some time until its page is written back.
  bool ever_stored;
};

struct Round {
  Round(const Options& run_options, uint64_t round_number);

  const Options& options;
  uint64_t number, seed;
  Pattern pattern;
  Kinds kinds;
  /// Writes and truncates aim below `limit`. Racing appends may take the size up to `capacity`.
  uint64_t limit, capacity;
  uint64_t steps;
  /// In the patterns C-page and C-image the writers own stripes of this width in turn.
  uint64_t stripe;
  size_t writers, pollers;
  /// Bystanders call fchmod without telling the board.
  bool mode_is_known;
  Clock::time_point deadline;
  SharedMemory<Board> board;

  /// docs/reference/races.md: a node that has the file mapped must not shrink it beside another node's write.
  bool forbids_racing_mappings() const;
  bool is_striped() const { return pattern == Pattern::one_page || pattern == Pattern::image; }
  size_t nodes() const { return options.directories.size(); }
  std::string path(size_t node, std::string_view name) const;
};

struct Process {
  std::string name;
  /// The round ends when these have ended. The others end when Board::finished is set.
  bool is_writer;
  std::function<void()> run;
};

/// The processes that run side by side.
std::vector<Process> processes_of(const Round& round);
/// Reads the file on every node once all other processes have ended, and removes it.
void verify_and_remove(const Round& round);

}  // namespace differential
