#include "test/support/simulated_paths.h"

#include <algorithm>

#include "base/disk/reservation_format.h"
#include "base/disk/scsi/scsi_reservations.h"

namespace corral::test {

using namespace std::chrono_literals;
using reservation_format::Action;
using reservation_format::key_list_bytes;
using reservation_format::Query;

namespace {
scsi::Outcome outcome_of(const Result<>& result) {
  if (result) return {};
  if (result.error().code() == EBADE) return {.status = scsi::Status::reservation_conflict};
  return {.status = scsi::Status::check_condition, .sense = {scsi::kIllegalRequest, 0x24, 0}};
}

scsi::Outcome change_table(ReservationTable& table, NexusId nexus, const scsi::Command& command,
                           std::span<const std::byte> data) {
  ReservationKey key(scsi::get_big(data, 0, 8)), action_key(scsi::get_big(data, 8, 8));
  bool persist = data[20] != std::byte{0};
  switch (static_cast<Action>(command.cdb[1])) {
    case Action::register_key:
      return outcome_of(table.register_key(nexus, key, action_key, persist));
    case Action::register_and_ignore:
      return outcome_of(table.register_and_ignore(nexus, action_key, persist));
    case Action::reserve:
      return command.cdb[2] == 5 ? outcome_of(table.reserve(nexus, key)) : outcome_of(fail(EOPNOTSUPP));
    case Action::release:
      return command.cdb[2] == 5 ? outcome_of(table.release(nexus, key)) : outcome_of(fail(EOPNOTSUPP));
    case Action::clear:
      return outcome_of(table.clear(nexus, key));
    case Action::preempt:
    case Action::preempt_and_abort: {
      auto removed = table.preempt(nexus, key, action_key);
      return outcome_of(removed ? Result<>() : std::unexpected(removed.error()));
    }
  }
  return outcome_of(fail(EOPNOTSUPP));
}

scsi::Outcome query_table(const ReservationTable& table, const scsi::Command& command, std::span<std::byte> data) {
  std::vector<std::byte> full;
  if (command.cdb[1] == static_cast<int>(Query::read_keys)) {
    RegisteredKeys keys = table.keys();
    full.resize(key_list_bytes(keys.keys.size()));
    scsi::put_big(full, 0, 4, keys.generation);
    scsi::put_big(full, 4, 4, 8 * keys.keys.size());
    for (std::size_t i = 0; i < keys.keys.size(); ++i)
      scsi::put_big(full, key_list_bytes(i), 8, keys.keys[i].value);
  } else {
    ReservationState state = table.reservation();
    bool held = state.type != ReservationType::none;
    full.resize(held ? 24 : 8);
    scsi::put_big(full, 0, 4, state.generation);
    if (held) {
      scsi::put_big(full, 4, 4, 16);
      scsi::put_big(full, 8, 8, state.holder.value);
      scsi::put_big(full, 21, 1, static_cast<std::uint64_t>(state.type));
    }
  }
  std::size_t length = std::min(full.size(), data.size());
  std::copy_n(full.begin(), length, data.begin());
  return {.transferred_bytes = static_cast<std::uint32_t>(length)};
}

class PathTransport final : public scsi::Transport {
 public:
  PathTransport(SimulatedPaths& host, SimulatedPath& path) : host_(host), path_(path) {}
  const std::string& name() const override { return path_.name; }
  Task<Result<scsi::Outcome>> execute(scsi::Command command, std::span<std::byte> data) override {
    return host_.send(path_, command, data);
  }
  Task<Result<>> reset_logical_unit() override { co_return Result<>{}; }

 private:
  SimulatedPaths& host_;
  SimulatedPath& path_;
};

class SimulatedPathHost final : public PathHost {
 public:
  explicit SimulatedPathHost(SimulatedPaths& host) : host_(host) {}
  ~SimulatedPathHost() override { host_.locks.erase(this); }

  std::vector<FoundPath> find() override {
    std::vector<FoundPath> found;
    for (const SimulatedPath& path : host_.paths) {
      const bool online = path.state != SimulatedPath::State::offline;
      if (path.state != SimulatedPath::State::absent)
        found.push_back({path.name, online ? "running" : "offline", online});
    }
    return found;
  }
  Task<Result<std::unique_ptr<Reservations>>> open(std::string name) override {
    SimulatedPath& path = *std::ranges::find(host_.paths, name, &SimulatedPath::name);
    co_return std::make_unique<ScsiReservations>(host_.executor, std::make_unique<PathTransport>(host_, path));
  }
  Result<bool> try_lock(Lock lock) override {
    for (const auto& [process, held] : host_.locks)
      if (process != this && std::min(lock, held) != Lock::none && std::max(lock, held) == Lock::exclusive)
        return false;
    host_.locks[this] = lock;
    return true;
  }

 private:
  SimulatedPaths& host_;
};
}  // namespace

SimulatedPaths::SimulatedPaths(Executor& its_executor, ReservationTable& its_table, std::size_t count)
    : executor(its_executor), table(its_table), changed_(its_executor) {
  for (std::size_t i = 0; i < count; ++i)
    paths.push_back({.name = fmt::format("sd{}", static_cast<char>('a' + i)), .nexus = table.add_nexus()});
}

void SimulatedPaths::set(std::size_t number, SimulatedPath::State state) {
  SimulatedPath& path = paths.at(number);
  if (path.is_connected()) {
    path.state = state;
    path.breaks += path.is_connected() ? 0 : 1;
  } else {
    path.state = state;
    if (path.is_connected()) execute_late(number);
  }
  changed_.notify_all();
}

void SimulatedPaths::execute_late(std::size_t number) {
  for (const auto& command : std::exchange(paths.at(number).late, {}))
    command();
}

scsi::Outcome SimulatedPaths::execute(NexusId nexus, const scsi::Command& command, std::span<std::byte> data) {
  if (table.take_attention(nexus))
    return {.status = scsi::Status::check_condition, .sense = {scsi::kUnitAttention, 0x2A, 5}};
  if (command.direction == scsi::Command::Direction::from_device) return query_table(table, command, data);
  const scsi::Outcome outcome = change_table(table, nexus, command, data);
  if (on_change) on_change();
  return outcome;
}

Task<Result<scsi::Outcome>> SimulatedPaths::send(SimulatedPath& path, scsi::Command command,
                                                 std::span<std::byte> data) {
  if (!path.is_connected()) co_return fail_device(ENODEV, "{} is offline", path.name);
  const std::uint64_t session = path.breaks;
  const NexusId nexus = path.nexus;
  const bool adds = command.direction == scsi::Command::Direction::to_device &&
                    static_cast<Action>(command.cdb[1]) == Action::register_and_ignore;
  if (adds && before_register) co_await before_register();
  co_await executor.sleep_for(delay());
  while (path.state == SimulatedPath::State::hung && path.breaks == session)
    co_await changed_.wait();
  if (path.breaks != session) {
    if (!path.is_connected() && path.breaks == session + 1)
      path.late.emplace_back(
          [=, this, copy = std::vector(data.begin(), data.end())]() mutable { execute(nexus, command, copy); });
    co_return fail_device(ECONNABORTED, "{} broke", path.name);
  }
  if (path.state == SimulatedPath::State::unavailable)
    co_return scsi::Outcome{.status = scsi::Status::check_condition, .sense = {scsi::kNotReady, 0x04, 0x0C}};
  const scsi::Outcome outcome = execute(nexus, command, data);
  if (adds && after_register) co_await after_register();
  co_await executor.sleep_for(delay());
  if (path.breaks != session) co_return fail_device(ECONNABORTED, "{} broke", path.name);
  co_return outcome;
}

Task<Result<>> SimulatedPaths::write(std::function<void()> landed) {
  co_await executor.sleep_for(write_delay());
  for (;;) {
    for (std::size_t tried = 0; tried < paths.size(); ++tried) {
      const SimulatedPath& path = paths[next_path_++ % paths.size()];
      if (path.state != SimulatedPath::State::up) continue;
      table.take_attention(path.nexus);
      if (!table.may_write(path.nexus)) co_return fail_device(EBADE, "reservation conflict on {}", path.name);
      landed();
      co_return Result<>{};
    }
    co_await changed_.wait();
  }
}

MultipathMount::MultipathMount(SimulatedPaths& host)
    : paths(host),
      multipath(host.executor, std::make_unique<SimulatedPathHost>(host), "mpatha"),
      gate(host.executor, *this) {
  gate.watch(Logger(log));
}

Task<Result<>> MultipathMount::write(std::uint64_t, std::span<const WriteSpan>, WriteMode) {
  return paths.write([this] { ++landed; });
}

}  // namespace corral::test
