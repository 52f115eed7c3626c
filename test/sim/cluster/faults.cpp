#include "test/sim/cluster/faults.h"

#include <algorithm>

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

using namespace std::chrono_literals;

Faults::Faults(Simulation& simulation)
    : simulation_(simulation),
      random_(simulation.random.split()),
      clocks_(Random(random_).split()),
      scope_(simulation.time.executor) {}

Duration Faults::draw(Duration least, Duration most) {
  return Duration(static_cast<Duration::rep>(
      random_.between(static_cast<std::uint64_t>(least.count()), static_cast<std::uint64_t>(most.count()))));
}

void Faults::begin() {
  if (!simulation_.swarm.faults.empty()) scope_.spawn(strike_now_and_then());
}

Task<void> Faults::strike_now_and_then() {
  while (!simulation_.faults_ended()) {
    co_await simulation_.time.executor.sleep_for(draw(10ms, 2 * simulation_.swarm.between_faults));
    if (simulation_.faults_ended()) co_return;
    set_wall_clocks();
    const auto& faults = simulation_.swarm.faults;
    strike(faults[random_.below(faults.size())]);
  }
}

/// One that is up; null where none is.
Host* Faults::pick_up() {
  return simulation_.any_host_up(random_);
}

void Faults::strike(FaultKind kind) {
  Host* host = pick_up();
  if (host == nullptr) return;
  simulation_.trace.line("-", "fault", "{}", name_of(kind));
  switch (kind) {
    case FaultKind::kill:
    case FaultKind::power_off:
      return host->kill(kind == FaultKind::power_off ? Host::Death::host : Host::Death::process);
    case FaultKind::pause:
      host->set_paused(true);
      return scope_.spawn(resume_later(*host, draw(10ms, 20s)));
    case FaultKind::brief_pause:
      host->set_paused(true);
      return scope_.spawn(resume_later(*host, draw(2500ms, 3500ms)));
    case FaultKind::split:
    case FaultKind::one_way:
      return split(kind == FaultKind::one_way);
    case FaultKind::cut_off:
      return cut_off(*host);
    case FaultKind::broken_connection:
      return break_connection();
    case FaultKind::slow_connection:
      return slow_connection();
    case FaultKind::small_packets:
      return lose_large_packets();
    case FaultKind::lost_registrations:
      return lose_registrations();
    case FaultKind::rack_power:
      return cut_rack_power();
    case FaultKind::leave:
      return host->leave();
    case FaultKind::stalled_disk:
      return stall_disk();
    case FaultKind::array_outage:
      return cut_array();
    default:
      return disturb_path(kind);
  }
}

void Faults::after_sync(Host& host) {
  if (!simulation_.swarm.strikes_after_syncs || simulation_.faults_ended() || !random_.chance(1, 40)) return;
  std::vector<FaultKind> losses = simulation_.swarm.faults;
  std::erase_if(losses, [](FaultKind kind) {
    return kind != FaultKind::kill && kind != FaultKind::power_off && kind != FaultKind::rack_power;
  });
  if (!losses.empty()) scope_.spawn(strike_at_once(losses[random_.below(losses.size())], host));
}

/// Not from within the client, which goes with its host.
Task<void> Faults::strike_at_once(FaultKind kind, Host& host) {
  co_await simulation_.time.executor.yield();
  if (simulation_.faults_ended() || host.state() != Host::State::up) co_return;
  simulation_.trace.line(host.name(), "fault", "{} right after a sync", name_of(kind));
  if (kind == FaultKind::rack_power) co_return cut_rack_power();
  host.kill(kind == FaultKind::power_off ? Host::Death::host : Host::Death::process);
}

/// An empty battery, a time server, a typing error: now and then a wall clock is wrong, by a second or by decades.
/// Nothing but the times of files may depend on it.
void Faults::set_wall_clocks() {
  if (!clocks_.chance(1, 3)) return;
  Host& host = *simulation_.hosts[clocks_.below(simulation_.hosts.size())];
  const auto by = static_cast<std::int64_t>(clocks_.below(std::uint64_t{1} << clocks_.below(31)));
  const std::int64_t ahead = clocks_.chance(1, 2) ? by : -by;
  simulation_.trace.line(host.name(), "fault", "its wall clock is set to {} s from the right time", ahead);
  host.processor().clock.set_wall_ahead(ahead);
}

Task<void> Faults::resume_later(Host& host, Duration after) {
  co_await simulation_.time.executor.sleep_for(after);
  host.set_paused(false);
}

Task<void> Faults::heal_network_later(Duration after) {
  co_await simulation_.time.executor.sleep_for(after);
  simulation_.trace.line("-", "fault", "the network is healed");
  simulation_.network.heal_all();
}

void Faults::split(bool one_way) {
  // Members' numbers are slots, not hosts: any of them may be cut off.
  const auto nodes = static_cast<std::uint32_t>(simulation_.hosts.size());
  std::vector<bool> side;
  side.reserve(nodes);
  for (std::uint32_t i = 0; i < nodes; ++i)
    side.push_back(random_.chance(1, 2));
  for (std::uint32_t a = 0; a < nodes; ++a) {
    for (std::uint32_t b = 0; b < nodes; ++b) {
      if (side[a] == side[b] || (one_way && side[a])) continue;
      simulation_.network.cut(NodeId(a), NodeId(b));
      simulation_.trace.line("-", "fault", "nothing arrives from slot {} at slot {}", a, b);
    }
  }
  scope_.spawn(heal_network_later(draw(100ms, 20s)));
}

/// It answers from memory, and cannot know that the others have fenced it: they must wait until its lease is over.
void Faults::cut_off(Host& host) {
  const NodeId node = host.mount().node->self().node;
  simulation_.trace.line(host.name(), "fault", "it is cut off");
  for (std::uint32_t slot = 0; slot < simulation_.hosts.size(); ++slot) {
    const NodeId peer(slot);
    if (peer == node) continue;
    simulation_.network.break_connection(node, peer);
    simulation_.network.cut(node, peer);
    simulation_.network.cut(peer, node);
  }
  scope_.spawn(heal_network_later(draw(5s, 20s)));
  // Sooner, and the others would take it for late and wait; later, and it would see on the disk that it is put out.
  const Duration grace = std::chrono::milliseconds(simulation_.swarm.failure_timeout_ms) / 2;
  scope_.spawn(lose_disk_later(host, host.life(), draw(grace / 3, grace)));
}

Task<void> Faults::lose_disk_later(Host& host, LifeId life, Duration after) {
  co_await simulation_.time.executor.sleep_for(after);
  if (host.life() != life || host.state() != Host::State::up || simulation_.faults_ended()) co_return;
  simulation_.trace.line(host.name(), "fault", "its way to the disk is cut off, too");
  begin_path_fault(host, {.effect = SimulatedFault::Effect::stuck}, draw(1s, 15s));
}

void Faults::break_connection() {
  const auto nodes = simulation_.hosts.size();
  const NodeId a(static_cast<std::uint32_t>(random_.below(nodes)));
  const NodeId b(static_cast<std::uint32_t>(random_.below(nodes)));
  if (a != b) simulation_.network.break_connection(a, b);
}

void Faults::slow_connection() {
  const auto nodes = simulation_.hosts.size();
  const NodeId a(static_cast<std::uint32_t>(random_.below(nodes)));
  const NodeId b(static_cast<std::uint32_t>(random_.below(nodes)));
  // Half of the times an earlier one is fast again.
  const Duration by = random_.chance(1, 2) ? Duration{} : draw(1ms, 300ms);
  simulation_.network.slow_down(a, b, by);
}

void Faults::lose_large_packets() {
  const auto nodes = simulation_.hosts.size();
  const NodeId a(static_cast<std::uint32_t>(random_.below(nodes)));
  const NodeId b((a.value + 1) % static_cast<std::uint32_t>(nodes));
  if (a == b) return;
  const std::uint64_t most = random_.between(300, 1400);
  simulation_.trace.line("-", "fault", "between slots {} and {} packets of {} bytes at most", a.value, b.value, most);
  simulation_.network.lose_larger(a, b, most);
  // As the first longer message would.
  simulation_.network.break_connection(a, b);
  scope_.spawn(heal_network_later(draw(20s, 60s)));
}

void Faults::disturb_path(FaultKind kind) {
  Host* host = pick_up();
  if (host == nullptr) return;
  SimulatedFault fault;
  Duration lasts = draw(50ms, 15s);
  switch (kind) {
    case FaultKind::stuck_path:
      fault.effect = SimulatedFault::Effect::stuck;
      break;
    case FaultKind::lingering_commands:
      fault.effect = SimulatedFault::Effect::lingering;
      fault.operations = SimulatedFault::writes | SimulatedFault::flushes;
      fault.per_million = 300'000;
      lasts = draw(10ms, simulation_.swarm.lingering_most);
      break;
    case FaultKind::failing_path:
      host->path_disturbed = true;
      break;
    case FaultKind::read_errors:
    case FaultKind::write_errors:
      host->path_disturbed = true;
      fault.operations = kind == FaultKind::read_errors ? SimulatedFault::reads : SimulatedFault::writes;
      fault.times = random_.between(1, 4);
      fault.per_million = 200'000;
      break;
    default:
      CHECK_INVARIANT(false);
  }
  simulation_.trace.line(host->name(), "fault", "its way to the disk: {}", name_of(kind));
  begin_path_fault(*host, fault, lasts);
}

void Faults::begin_path_fault(Host& host, const SimulatedFault& fault, Duration lasts) {
  const PathFault path_fault{host.life(), host.mount().device.add_fault(fault)};
  path_faults_.push_back(path_fault);
  scope_.spawn(heal_path_later(host, path_fault, lasts));
}

void Faults::stall_disk() {
  SimulatedFault fault;
  fault.effect = SimulatedFault::Effect::stuck;
  if (random_.chance(2, 3)) fault.operations = SimulatedFault::writes | SimulatedFault::flushes;
  const Duration lasts = draw(50ms, 15s);
  for (auto& host : simulation_.hosts) {
    // The disk serves its queue in order: the host whose requests came first goes on first.
    if (host->has_mount()) begin_path_fault(*host, fault, lasts + draw(0ms, 50ms));
  }
}

/// The outages do not overlap, because together they could exceed what a node is promised to survive.
void Faults::cut_array() {
  if (simulation_.time.clock.now() < next_outage_) return;
  const Duration timeout = std::chrono::milliseconds(simulation_.swarm.failure_timeout_ms);
  const Duration lasts = draw(timeout / 2, 3 * timeout);
  const Duration spread = random_.chance(1, 4) ? cluster::ArrayOutage::kPathGrace : 3 * timeout;
  next_outage_ = simulation_.time.clock.now() + lasts + spread + timeout;
  for (auto& host : simulation_.hosts) {
    const auto effect = random_.chance(1, 2) ? SimulatedFault::Effect::stuck : SimulatedFault::Effect::error;
    if (host->has_mount()) begin_path_fault(*host, {.effect = effect}, lasts + draw(0ms, spread));
  }
}

Task<void> Faults::heal_path_later(Host& host, PathFault fault, Duration after) {
  co_await simulation_.time.executor.sleep_for(after);
  heal_path(host, fault);
}

void Faults::heal_path(Host& host, PathFault fault) {
  const auto removed = std::erase_if(
      path_faults_, [fault](const PathFault& one) { return one.life == fault.life && one.number == fault.number; });
  if (removed == 0 || !host.has_mount() || host.life() != fault.life) return;
  simulation_.trace.line(host.name(), "fault", "its way to the disk is healed");
  host.mount().device.remove_fault(fault.number);
}

void Faults::lose_registrations() {
  if (simulation_.swarm.persisting_registrations) return;
  simulation_.trace.line("-", "fault", "the target restarts and has forgotten all keys");
  simulation_.disk.restart_target(random_);
}

void Faults::cut_rack_power() {
  simulation_.trace.line("-", "fault", "the power of disk and nodes is cut");
  simulation_.disk_watch.power_lost();
  // What the nodes had in flight must not land when they go: first the disk.
  simulation_.disk.power_cut(PowerCut::Unstable::random, random_.next());
  for (auto& host : simulation_.hosts)
    host->kill(Host::Death::with_disk);
}

void Faults::end() {
  simulation_.network.heal_all();
  const auto nodes = static_cast<std::uint32_t>(simulation_.hosts.size());
  for (std::uint32_t a = 0; a < nodes; ++a) {
    for (std::uint32_t b = 0; b < nodes; ++b)
      simulation_.network.slow_down(NodeId(a), NodeId(b), Duration{});
  }
  for (auto& host : simulation_.hosts) {
    host->set_paused(false);
    for (const PathFault& fault : std::vector<PathFault>(path_faults_))
      if (host->life() == fault.life) heal_path(*host, fault);
  }
}

}  // namespace corral::sim
