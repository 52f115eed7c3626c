/// An application on a modelled kernel. It makes random system calls, and has the oracle judge each result.
#pragma once

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <optional>
#include <set>
#include <string>

#include "test/sim/kernel/file_oracle.h"
#include "test/sim/kernel/model_kernel.h"

namespace corral::sim {

/// The kinds of call that a run may leave out. A run with few of them reaches states that the others would disturb.
enum class Calls : unsigned {
  appends,
  truncates,
  fallocates,
  stores,
  loads,
  direct,
  aio,
  splices,
  seeks,
  chmods,
  links,
  fsyncs,
  reopens,
  count,
};

/// What the processes of one run share.
struct ContendedFile {
  bool uses(Calls kind) const { return (calls >> static_cast<unsigned>(kind) & 1) != 0; }
  std::string describe_calls() const;
  /// What the next write stores in its cells.
  char next_value();

  FileOracle oracle;
  std::uint32_t calls = 0;
  bool writers_race = false;  ///< on several nodes and without locks: pattern C
  bool is_image = false;      ///< most writers use O_DIRECT, and overwrite
  std::function<void(std::string)> fail;
  std::uint64_t finished_calls = 0;
  std::uint64_t last_value = 0;
  std::uint64_t last_link = 0;
  std::uint32_t recent_truncates = 0;  ///< in this round of writes, and the last one before it
  std::set<std::string> truncaters;    ///< the hosts that have truncated
  std::multiset<Time> calls_begun;     ///< of the calls in flight
  std::optional<Time> last_deadlock;   ///< when a call was last seen to have lasted for ten seconds
  /// The calls in flight that no store may race with, and the stores in flight.
  std::uint32_t excluding_stores = 0;
  std::uint32_t storing = 0;
};

class Application {
 public:
  /// The file stays at about three pages, so that calls meet.
  static constexpr std::size_t kMostCells = 3 * kCellsPerPage;

  Application(ModelKernel& kernel, ContendedFile& shared, Pace pace)
      : kernel_(kernel), shared_(shared), thread_(kernel.threads, pace), random_(thread_.random.split()) {}

  bool is_open() const { return file_ != nullptr; }
  /// With random flags.
  Task<void> open(bool writes);
  Task<void> open_with(std::uint32_t flags);
  Task<void> close();
  Task<void> set_lock(std::uint32_t type);
  /// One call that changes the data or the size.
  Task<void> change();
  /// Cuts the first page, extends the file by truncate, and writes past the cut. A mapping keeps the page dirty.
  Task<void> cut_and_regrow();
  /// One call that changes neither the data nor the size.
  Task<void> look();
  Task<void> read_all();
  /// i_size itself, as FIONREAD shows it.
  void check_cached_size();

 private:
  template <class T>
  Task<Result<T>> run(std::string call, Task<Result<T>> task);
  template <class T>
  Task<void> expect_success(std::string call, Task<Result<T>> task);
  void complain(const std::string& what);
  Calls pick(std::initializer_list<Calls> kinds);
  bool has_flag(std::uint32_t flag) const { return (file_->flags & flag) != 0; }
  bool can_read() const;
  bool may_have_ended_deadlock() const;

  Task<void> write(bool appends);
  Task<void> resize(CellChange change, std::string call, Task<Result<>> task);
  Task<void> truncate(std::size_t size);
  Task<void> fallocate();
  Task<void> store();
  Task<void> read(std::size_t at, std::size_t cells, Calls how);
  Task<void> load();
  Task<void> check_size(std::string call, Task<Result<std::uint64_t>> task);
  Task<void> seek_data();

  ModelKernel& kernel_;
  ContendedFile& shared_;
  Thread thread_;
  Random random_;
  FileRef file_;
  std::string last_call_;
  Time last_begun_{};
};

}  // namespace corral::sim
