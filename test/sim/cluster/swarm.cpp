#include "test/sim/cluster/swarm.h"

#include <algorithm>
#include <iterator>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "test/sim/kernel/kernel_simulation.h"
#include "test/sim/kernel/kill_simulation.h"
#include "test/sim/names/name_simulation.h"

namespace corral::sim {

using namespace std::chrono_literals;

std::string_view name_of(FaultKind kind) {
  static constexpr std::array<std::string_view, kFaultKinds> kNames = {
      "kill",       "power-off",    "pause",         "split",       "one-way",      "broken-connection", "slow-link",
      "stuck-path", "lingering",    "failing-path",  "read-errors", "write-errors", "lost-keys",         "rack-power",
      "leave",      "stalled-disk", "small-packets", "cut-off",     "array-outage", "brief-pause"};
  return kNames[static_cast<std::size_t>(kind)];
}

namespace {

constexpr std::string_view kScenarios[] = {"any",      "calm",      "mixed",         "deaths",   "network", "disk",
                                           "power",    "isolation", "watchdog",      "freeze",   "locks",   "growth",
                                           "stall",    "killed",    "small-packets", "majority", "copies",  "quotas",
                                           "timeouts", "outage",    "snapshots"};

std::vector<FaultKind> faults_of(std::string_view scenario) {
  using enum FaultKind;
  if (scenario == "deaths" || scenario == "majority") return {kill, power_off, pause, leave};
  if (scenario == "network") return {split, one_way, broken_connection, slow_connection};
  if (scenario == "disk")
    return {stuck_path, lingering_commands, failing_path, read_errors, write_errors, lost_registrations};
  if (scenario == "stall") return {stalled_disk};
  if (scenario == "hesitation") return {brief_pause};
  if (scenario == "outage") return {array_outage};
  if (scenario == "killed") return {kill, power_off, pause, split};
  if (scenario == "copies") return {kill, power_off, pause, split, leave};
  if (scenario == "timeouts") return {kill, power_off, pause, split, stuck_path, cut_off, leave};
  if (scenario == "small-packets") return {small_packets};
  if (scenario == "power") return {rack_power, power_off};
  if (scenario == "isolation") return {split, one_way, stuck_path, lingering_commands, kill, cut_off};
  // What takes a disk longer than the others wait is beyond this way of fencing.
  if (scenario == "watchdog")
    return {kill,       power_off,    pause, split, one_way, broken_connection, slow_connection,
            stuck_path, failing_path, leave};
  std::vector<FaultKind> all;
  all.reserve(kFaultKinds);
  for (std::size_t i = 0; i < kFaultKinds; ++i)
    all.push_back(static_cast<FaultKind>(i));
  // Beside other faults it would not be clear what a node died of.
  std::erase(all, stalled_disk);
  std::erase(all, array_outage);
  // And they wait for longer than other faults of the network last.
  std::erase(all, small_packets);
  // What it is made of comes together here by chance.
  std::erase(all, cut_off);
  std::erase(all, brief_pause);
  return all;
}

void draw_faults(Swarm& swarm, std::string_view scenario, Random& random) {
  if (scenario == "calm" || scenario == "mixed") return;
  if (scenario == "snapshots") {
    constexpr std::string_view kKinds[] = {"calm",      "any",   "deaths", "network",       "disk",       "power",
                                           "isolation", "stall", "outage", "small-packets", "hesitation", "hesitation"};
    return draw_faults(swarm, kKinds[random.below(std::size(kKinds))], random);
  }
  // Only together do they leave a node that hears nothing and can ask no other.
  const bool all = scenario == "isolation" || scenario == "stall" || scenario == "outage" ||
                   scenario == "small-packets" || scenario == "timeouts" || scenario == "hesitation";
  const std::uint64_t share = all ? 3 : random.between(1, 3);
  for (const FaultKind kind : faults_of(scenario)) {
    if (random.chance(share, scenario == "any" ? 6 : 3)) swarm.faults.push_back(kind);
  }
  swarm.between_faults = random.between(500, 8000) * 1ms;
  swarm.lingering_most = scenario == "isolation" ? 20s : 4s;
  swarm.commands_outlive_nodes = scenario == "isolation";
}

void draw_equipment(Swarm& swarm, Random& random) {
  swarm.failure_timeout_ms = static_cast<std::uint32_t>(random.between(10, 50) * 100);
  swarm.target_has_abort = random.chance(3, 4);
  swarm.persisting_registrations = random.chance(3, 4);
  swarm.network_latency_most = random.chance(1, 3) ? random.between(1, 20) * 1ms : 500us;
  swarm.drift_ppm_most = random.chance(1, 2) ? 0 : static_cast<std::int64_t>(random.between(10, 10'000));
  if (random.chance(1, 4)) {
    swarm.device.write_latency = {.least = 200us, .most = 20ms, .slow_per_million = 5000, .slow = 300ms};
    swarm.device.flush_latency = {.least = 1ms, .most = 30ms, .slow_per_million = 10'000, .slow = 500ms};
  }
  swarm.mount.commit_interval = random.between(5, 5000) * 1ms;
  swarm.mount.cache_bytes = random.between(1, 16) << 20;
  constexpr QuotaMode kQuotaModes[] = {QuotaMode::off, QuotaMode::account, QuotaMode::on};
  swarm.mount.quota = kQuotaModes[random.below(3)];
  swarm.mount.discard = random.chance(1, 4);
}

/// How often each deed is done when it is switched on.
constexpr std::array<std::uint32_t, kDeeds> kWeights = {30, 12, 24, 16, 6, 8, 24, 14, 24, 6, 14, 8, 4,
                                                        6,  12, 6,  3,  3, 2, 2,  3,  1,  0, 0,  0, 0};

void draw_work(Swarm& swarm, std::string_view scenario, Random& random) {
  swarm.weights = kWeights;
  swarm.clients = static_cast<std::uint32_t>(random.between(1, 4));
  swarm.pause_most = random.between(100, 6000) * 1ms;
  swarm.names = static_cast<std::uint32_t>(random.between(2, 12));
  swarm.files = static_cast<std::uint32_t>(random.between(1, 6));
  const auto set_weight = [&swarm](Deed deed, std::uint32_t weight) {
    swarm.weights[static_cast<std::size_t>(deed)] = weight;
  };
  if (scenario != "freeze" && scenario != "killed") set_weight(Deed::freeze, 0);
  if (scenario == "isolation") set_weight(Deed::keep_reading, 12);
  if (scenario == "locks") set_weight(Deed::lock_file, 60);
  if (scenario == "growth") set_weight(Deed::grow, 3);
  if (scenario == "quotas") {
    set_weight(Deed::change_quota, 6);
    set_weight(Deed::fill_limited, 16);
  }
  if (scenario == "mixed") {
    set_weight(Deed::link, 0);
    return;
  }
  for (std::uint32_t& weight : std::span(swarm.weights).first(static_cast<std::size_t>(Deed::freeze))) {
    if (random.chance(1, 3)) weight = 0;
    if (random.chance(1, 6)) weight *= 4;
  }
  // What a move between directories does with two names of one inode is not to be seen from outside.
  if (random.chance(1, 2)) {
    set_weight(Deed::link, 0);
  } else {
    set_weight(Deed::move_across, 0);
  }
  swarm.weights[static_cast<std::size_t>(Deed::read)] += 4;
  swarm.weights[static_cast<std::size_t>(Deed::lookup)] += 4;
}

/// Of a random source of its own: runs that have nothing of this are what they were without it.
void draw_more(Swarm& swarm, Random random) {
  swarm.strikes_after_syncs = random.chance(1, 4);
  if (!random.chance(1, 4)) return;
  swarm.branches = static_cast<std::uint32_t>(random.between(3, 6));
  swarm.weights[static_cast<std::size_t>(Deed::move_branch)] = static_cast<std::uint32_t>(random.between(4, 60));
}

}  // namespace

std::string scenario_names() {
  return fmt::format("{}, paths, rejoin, slow-disk, bad-link, gray, {}, {}, {}", fmt::join(kScenarios, ", "),
                     fmt::join(kKernelScenarios, ", "), kKillScenario, kNameScenario);
}

Result<Swarm> draw_swarm(std::string_view scenario, Random& random) {
  if (std::ranges::find(kScenarios, scenario) == std::end(kScenarios))
    return fail(EINVAL, "there is no scenario {}: {}", scenario, scenario_names());
  Swarm swarm;
  draw_faults(swarm, scenario, random);
  draw_equipment(swarm, random);
  swarm.changes_timeout = scenario == "timeouts";
  if (scenario == "watchdog" || (swarm.changes_timeout && random.chance(1, 3))) {
    swarm.fence = cluster::FencePolicy::watchdog;
    swarm.device = SimulatedDeviceOptions::realistic();
  }
  if (scenario == "growth") swarm.volume_mebibytes = kDiskMebibytes * 2 / 3;
  if (scenario == "majority") {
    swarm.quorum = cluster::QuorumPolicy::majority;
    swarm.spare_journals = 2;
  }
  swarm.copies_disk = scenario == "copies";
  swarm.takes_snapshots = scenario == "snapshots";
  swarm.kills_clients = scenario == "killed";
  swarm.leaves_orphan = scenario == "deaths";
  if (scenario == "small-packets") {
    swarm.between_faults = 10s;
    swarm.patience = 6 * std::chrono::milliseconds(swarm.failure_timeout_ms) + 6s;
  }
  Random apart = random;
  draw_work(swarm, scenario, random);
  if (!swarm.faults.empty()) draw_more(swarm, Random(apart.next()));
  return swarm;
}

bool Swarm::all_nodes_live() const {
  return !leaves_orphan && std::ranges::all_of(faults, [](FaultKind kind) {
    return kind == FaultKind::stalled_disk || kind == FaultKind::array_outage;
  });
}

std::string Swarm::describe() const {
  std::string text = fmt::format("failure timeout {} ms, {} clients a node, cache {} MiB, commits every {} ms, faults",
                                 failure_timeout_ms, clients, mount.cache_bytes >> 20,
                                 std::chrono::duration_cast<std::chrono::milliseconds>(mount.commit_interval).count());
  for (const FaultKind kind : faults)
    text += fmt::format(" {}", name_of(kind));
  return text + (faults.empty() ? " none" : "");
}

}  // namespace corral::sim
