/// A host's paths to a simulated logical unit, with dm-multipath on top. Reservation commands are encoded as SCSI CDBs.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "base/disk/multipath/path_gate.h"
#include "base/disk/scsi/scsi.h"
#include "test/support/reservation_table.h"

namespace corral::test {

struct SimulatedPath {
  enum class State : std::uint8_t {
    up,
    hung,         ///< the kernel reports it as running, but commands block
    unavailable,  ///< ALUA: NOT READY
    offline,
    absent,  ///< not in the multipath device
  };
  std::string name;
  NexusId nexus;
  State state = State::up;
  std::uint64_t breaks = 0;
  /// Commands of the broken session that the target will still execute, at the latest before the next session starts.
  std::vector<std::function<void()>> late{};

  bool is_connected() const { return state < State::offline; }
};

class SimulatedPaths {
 public:
  SimulatedPaths(Executor& its_executor, ReservationTable& its_table, std::size_t count);

  void set(std::size_t number, SimulatedPath::State state);
  void execute_late(std::size_t number);
  Task<Result<scsi::Outcome>> send(SimulatedPath& path, scsi::Command command, std::span<std::byte> data);
  /// Round robin over the paths that are up; queues if there is none. A conflict is not retried.
  Task<Result<>> write(std::function<void()> landed);

  Executor& executor;
  ReservationTable& table;
  std::deque<SimulatedPath> paths;
  std::map<const void*, PathHost::Lock> locks;
  /// The one-way latency of a command, and the time that a write spends in the kernel before it is assigned a path.
  std::function<Duration()> delay = [] { return std::chrono::milliseconds(1); };
  std::function<Duration()> write_delay = delay;
  /// Called before and after the target executes REGISTER AND IGNORE EXISTING KEY.
  std::function<Task<void>()> before_register;
  std::function<Task<void>()> after_register;
  /// Called after each PERSISTENT RESERVE OUT.
  std::function<void()> on_change;

 private:
  scsi::Outcome execute(NexusId nexus, const scsi::Command& command, std::span<std::byte> data);

  std::size_t next_path_ = 0;
  Signal changed_;
};

/// One process that has the multipath device open. It counts writes and stores nothing.
class MultipathMount final : private Device {
 public:
  explicit MultipathMount(SimulatedPaths& host);
  Task<Result<>> write() { return gate.write(0, WriteSpan(), WriteMode::cached); }

  SimulatedPaths& paths;
  std::uint64_t landed = 0;
  NullLogSink log;
  MultipathReservations multipath;
  PathGate gate;

 private:
  const std::string& name() const override { return name_; }
  const DeviceGeometry& geometry() const override { return geometry_; }
  Task<Result<>> read(std::uint64_t, std::span<const ReadSpan>) override { co_return fail(EOPNOTSUPP); }
  Task<Result<>> write(std::uint64_t, std::span<const WriteSpan>, WriteMode) override;
  Task<Result<>> flush() override { co_return fail(EOPNOTSUPP); }
  Task<Result<>> discard(std::uint64_t, std::uint64_t) override { co_return fail(EOPNOTSUPP); }
  Reservations* reservations() override { return &multipath; }

  std::string name_ = "mpatha";
  DeviceGeometry geometry_;
};

}  // namespace corral::test
