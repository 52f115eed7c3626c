#include "test/sim/cluster/simulation.h"

#include <algorithm>
#include <iterator>

#include <sys/stat.h>

#include "dlm/cluster/area/area.h"
#include "test/sim/cluster/cluster_watches.h"
#include "test/sim/cluster/faults.h"
#include "test/sim/cluster/judge.h"
#include "test/sim/cluster/path_simulation.h"
#include "test/sim/cluster/user.h"
#include "test/sim/kernel/kernel_simulation.h"
#include "test/sim/kernel/kill_simulation.h"
#include "test/sim/liveness/liveness_simulation.h"
#include "test/sim/names/name_simulation.h"
#include "test/sim/rejoin/rejoin_simulation.h"
#include "test/support/format_image.h"

namespace corral::sim {

using namespace std::chrono_literals;

namespace {

constexpr std::uint32_t kNodesMost = 8;
/// After the faults have ended, how long until every node must be back, and every request be answered.
constexpr Duration kPatience = 300s;
constexpr std::uint32_t kJournalMebibytes = 8;
constexpr std::uint32_t kJournalBlocks = kJournalMebibytes * 256;
/// What a log keeps for itself, and what is changed while others empty theirs, in blocks.
constexpr std::uint32_t kLogSpareMost = 64;
/// What a mount without users refers to, in bytes: the volume's own files.
constexpr std::uint64_t kCacheLeftMost = 128 << 10;

/// A volume is the same for every seed but for its journals, size and settings: made once for each of the former.
Result<DiskImage> volume_with(std::uint32_t journals, std::uint64_t mebibytes) {
  static std::map<std::pair<std::uint32_t, std::uint64_t>, DiskImage> made;
  const std::pair key(journals, mebibytes);
  if (const auto known = made.find(key); known != made.end()) return known->second;
  mkfs::FormatOptions options;
  options.journal_mebibytes = kJournalMebibytes;
  options.journals = journals;
  options.lock_table = "test:simulation";
  options.cluster.cluster[0] = 0x51;
  options.block_count = (mebibytes << 20) / options.block_size;
  TRY(DiskImage image, test::format_image(options, kDiskMebibytes));
  return made.emplace(key, std::move(image)).first->second;
}

Task<Result<>> change_settings(Device& device, const Swarm& swarm) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  CO_TRY(const cluster::ClusterArea area, co_await cluster::ClusterArea::find(volume));
  CO_TRY(cluster::Header header, co_await area.read_header());
  header.settings.failure_timeout_ms = swarm.failure_timeout_ms;
  header.settings.fence = swarm.fence;
  header.settings.quorum = swarm.quorum;
  CO_TRY_VOID(co_await area.write_header(header));
  co_return Result<>{};
}

Result<DiskImage> volume_for(std::uint32_t nodes, const Swarm& swarm) {
  TRY(DiskImage volume, volume_with(nodes + swarm.spare_journals, swarm.volume_mebibytes));
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(std::move(volume));
  SimulatedDevice device(executor, disk, 1);
  TRY_VOID(run_to_end(clock, executor, change_settings(device, swarm)));
  return disk.contents();
}

SimulatedNetworkOptions network_options(const Swarm& swarm) {
  SimulatedNetworkOptions options;
  options.latency_max = swarm.network_latency_most;
  return options;
}

}  // namespace

Result<SimulationReport> simulate(const SimulationOptions& options) {
  if (options.scenario == "paths") return SimulationReport{.wrong = simulate_paths(options.seed).wrong};
  if (options.scenario == "rejoin") {
    constexpr std::uint32_t kJournals = 3;
    TRY(DiskImage plain, volume_with(kJournals, kDiskMebibytes));
    return simulate_rejoins(options, kJournals, std::move(plain));
  }
  if (options.scenario == kNameScenario) {
    TRY(DiskImage plain, volume_with(kNameJournals, kDiskMebibytes));
    return simulate_names(options, std::move(plain));
  }
  if (std::ranges::count(kLivenessScenarios, options.scenario) != 0) {
    TRY(DiskImage plain, volume_with(kLivenessJournals, kDiskMebibytes));
    return simulate_liveness(options, std::move(plain));
  }
  Random random(options.seed);
  const bool has_kills = options.scenario == kKillScenario;
  const bool has_kernels = has_kills || std::ranges::count(kKernelScenarios, options.scenario) != 0;
  TRY(Swarm swarm, draw_swarm(has_kernels ? "calm" : options.scenario, random));
  const std::uint32_t nodes =
      options.nodes != 0 ? options.nodes : static_cast<std::uint32_t>(random.split().between(2, has_kernels ? 3 : 5));
  if (nodes > kNodesMost) return fail(EINVAL, "{} nodes: at most {} are simulated", nodes, kNodesMost);
  if (options.time <= Duration{}) return fail(EINVAL, "the time to simulate must be more than nothing");
  if (has_kills) {
    Swarm patient;
    patient.failure_timeout_ms = kKillFailureTimeoutMs;
    TRY(DiskImage volume, volume_for(nodes, patient));
    return simulate_kills(options, nodes, std::move(volume));
  }
  if (has_kernels) {
    TRY(DiskImage plain, volume_with(nodes, kDiskMebibytes));
    return simulate_kernels(options, nodes, std::move(plain));
  }
  TRY(DiskImage volume, volume_for(nodes, swarm));
  Simulation simulation(options, std::move(swarm), random, std::move(volume), nodes);
  return simulation.run();
}

Simulation::Simulation(const SimulationOptions& options, Swarm swarm_of_run, Random seeded, DiskImage volume,
                       std::uint32_t nodes)
    : trace(time.clock),
      swarm(std::move(swarm_of_run)),
      random(seeded),
      disk(std::move(volume)),
      network(time.executor, random.next(), network_options(swarm)),
      disk_watch(disk, trace),
      options_(options),
      background_(std::make_unique<Scope>(time.executor)) {
  if (options_.print_trace) trace.print_to(stdout);
  disk.keep_no_history();
  disk.reservations().set_features(
      {.preempt_and_abort = swarm.target_has_abort, .persist_through_power_loss = swarm.persisting_registrations});
  const auto report_violation = [this](const std::string& what) { fail_run(what); };
  lock_watch.violation = report_violation;
  lock_watch.still_stands = [this](LifeId asking, LifeId held_by, GlockMode mode) {
    return still_stands(asking, held_by, mode);
  };
  lock_watch.changed = [this](LifeId life, GlockName name, GlockMode mode, bool down) {
    static constexpr std::string_view kModes[] = {"unlocked", "shared", "deferred", "exclusive"};
    trace.line("-", "lock", "life {} {} {}/{:x} {}", life, down ? "lowers" : "has", static_cast<int>(name.type),
               name.number, kModes[static_cast<std::size_t>(mode)]);
  };
  file_locks.still_stands = [this](LifeId asking, LifeId held_by) {
    return still_stands(asking, held_by, GlockMode::exclusive);
  };
  disk_watch.violation = report_violation;
  disk_watch.expects_snapshots = swarm.takes_snapshots;
  disk_watch.on_fenced = [this](LifeId life) {
    Host* host = host_of(life);
    // A node that has unmounted gives its key back.
    const bool unmounted = host != nullptr && host->state() == Host::State::leaving && !host->mount().filesystem;
    if (host != nullptr && !unmounted) note_death(*host, life, members_[life]);
  };
  network.on_delivery = [this](const Delivery& delivery) {
    trace.line("-", "msg", "slot {} to slot {}, channel {}: {} bytes {:016x}", delivery.from.node.value,
               delivery.to.node.value, static_cast<int>(delivery.channel), delivery.message.size(),
               digest(delivery.message));
  };
  objects.names = swarm.names;
  for (std::uint32_t i = 0; i < nodes; ++i) {
    const auto most = static_cast<std::uint64_t>(swarm.drift_ppm_most);
    const auto drift = static_cast<std::int64_t>(random.below(2 * most + 1)) - swarm.drift_ppm_most;
    hosts.push_back(std::make_unique<Host>(*this, i, drift));
  }
}

Simulation::~Simulation() {
  faults_.reset();
  background_.reset();
  hosts.clear();
}

void Simulation::fail_run(std::string what) {
  if (failed()) return;
  trace.line("-", "WRONG", "{}", what);
  report.wrong = std::move(what);
  if (options_.print_trace) print_waiters();
}

template <class Done>
bool Simulation::run_until(Duration limit, Done done) {
  Time end = time.clock.now() + limit;
  const bool stops = options_.until && end_ - options_.time + *options_.until < end;
  if (stops) end = end_ - options_.time + *options_.until;
  const bool reached = time.run_until(end, [&] { return failed() || done(); });
  if (stops && !reached) fail_run("stopped where --until says");
  return reached && !failed();
}

void Simulation::wait_for(const std::function<bool()>& done, const std::string& complaint) {
  if (run_until(kPatience, done) || failed()) return;
  fail_run(complaint);
}

Host* Simulation::host_of(LifeId life) const {
  const auto found = std::ranges::find_if(hosts, [life](const auto& host) { return host->life() == life; });
  return found == hosts.end() ? nullptr : found->get();
}

Host* Simulation::any_host_up(Random& with) {
  std::vector<Host*> up;
  for (auto& host : hosts) {
    if (host->state() == Host::State::up) up.push_back(host.get());
  }
  return up.empty() ? nullptr : up[with.below(up.size())];
}

void Simulation::note_death(Host& host, LifeId life, Member member, bool with_disk) {
  if (over_.contains(life) || !dead_.insert(life).second) return;
  trace.line(host.name(), "node", "life {} is over", life);
  ++report.deaths;
  if (swarm.all_nodes_live()) return fail_run(fmt::format("{} was fenced or withdrew, and lived", host.name()));
  deaths_.push_back({life, member});
  objects.begin_death(life, with_disk);
}

void Simulation::note_left(LifeId life) {
  // If it was fenced while it left, it is dead like others.
  if (dead_.contains(life)) {
    if (!disk_watch.writes_again(life)) return;
    revoke_death(life);
  }
  over_.insert(life);
  disk_watch.left(life);
  lock_watch.forget(life);
}

void Simulation::note_sync(Host& host) {
  if (faults_) faults_->after_sync(host);
}

void Simulation::let_disk_go_on(std::shared_ptr<SimulatedDevice> way_to_disk) {
  if (!swarm.commands_outlive_nodes) return;
  const auto most = static_cast<std::uint64_t>(swarm.lingering_most.count());
  auto keep = [](Executor& executor, std::shared_ptr<SimulatedDevice>, Duration time) -> Task<void> {
    co_await executor.sleep_for(time);
  };
  background_->spawn(
      keep(time.executor, std::move(way_to_disk), Duration(static_cast<Duration::rep>(random.below(most)))));
}

/// Whether all nodes that are up have taken note of the death and of the replay of the journal.
bool Simulation::recovered(const Death& death) const {
  bool any_host = false;
  for (const auto& host : hosts) {
    if (host->state() != Host::State::up) continue;
    if (host->life() == death.life) return false;
    ClusterNode& node = *host->mount().node;
    if (!node.lock_manager().running() || node.lock_manager().view().contains(death.member)) return false;
    if (node.unrecovered().contains(death.member)) return false;
    any_host = true;
  }
  return any_host;
}

/// One that was fenced answers from memory until it sees that, or its lease is over.
bool Simulation::serves(LifeId life) const {
  Host* host = host_of(life);
  return host != nullptr && host->state() == Host::State::up && host->filesystem().glocks().lock_space().certain();
}

/// The life was fenced, and before another node took over for it the disk forgot that and all keys.
bool Simulation::goes_on(LifeId life) {
  return serves(life) && disk_watch.writes_again(life);
}

void Simulation::revoke_death(LifeId life) {
  trace.line("-", "node", "life {} goes on", life);
  objects.revoke_death(life);
  dead_.erase(life);
  std::erase_if(deaths_, [life](const Death& one) { return one.life == life; });
}

void Simulation::end_deaths() {
  for (const Death& death : std::vector<Death>(deaths_)) {
    if (goes_on(death.life)) {
      revoke_death(death.life);
      continue;
    }
    if (!recovered(death)) continue;
    trace.line("-", "node", "life {} is recovered", death.life);
    ++report.recoveries;
    objects.end_death(death.life);
    lock_watch.forget(death.life);
    over_.insert(death.life);
    std::erase_if(deaths_, [&death](const Death& one) { return one.life == death.life; });
  }
}

/// A dead life's lock stands for as long as it serves, and until there is a view without it; where it may have changed
/// something, until its journal was replayed. Nodes learn that one by one: the lock's master may know it before the
/// node that asks.
bool Simulation::still_stands(LifeId asking, LifeId held_by, GlockMode mode) {
  Host* host = host_of(asking);
  // The node that asks may be dead itself and not know it yet: then nothing holds for it.
  if (host == nullptr || dead_.contains(asking)) return false;
  if (!dead_.contains(held_by) || serves(held_by)) return true;
  const auto member = members_.find(held_by);
  if (member == members_.end()) return true;
  const bool may_have_changed = mode != GlockMode::shared;
  const std::pair locks(held_by, may_have_changed);
  if (void_locks_.contains(locks)) return false;
  const bool stand = std::ranges::none_of(hosts, [&](const auto& one) {
    // A member, perhaps one that still mounts.
    if (!one->has_mount() || one->mount().node == nullptr || one->state() == Host::State::lost) return false;
    ClusterNode& node = *one->mount().node;
    if (node.membership() == nullptr || !node.membership()->core().view().contains(node.self())) return false;
    return !node.lock_manager().view().contains(member->second) &&
           !(may_have_changed && node.unrecovered().contains(member->second));
  });
  // The nodes that know of the replay may die before the others hear of it.
  if (!stand) void_locks_.insert(locks);
  return stand;
}

Task<void> Simulation::watch_recoveries() {
  for (;;) {
    co_await time.executor.sleep_for(100ms);
    end_deaths();
  }
}

/// The administrator of all nodes: brings a node that is down up again after a while.
Task<void> Simulation::supervise() {
  std::map<Host*, Duration> patience;
  for (;;) {
    co_await time.executor.sleep_for(50ms);
    for (auto& host : hosts) {
      if (host->has_mount() && host->mount().watchdog.resets()) {
        trace.line(host->name(), "node", "is reset by its watchdog");
        host->kill(Host::Death::host);
      }
      const Duration waited = time.clock.now() - host->since();
      auto [limit, fresh] = patience.try_emplace(host.get(), random.between(100, 6000) * 1ms);
      if (host->state() == Host::State::lost && waited > 300ms) {
        host->kill(Host::Death::process);
      } else if (host->state() == Host::State::down && (waited > limit->second || !prepared_)) {
        patience.erase(limit);
        host->boot();
      }
    }
  }
}

bool Simulation::all_up() const {
  return std::ranges::all_of(hosts, [](const auto& host) { return host->state() == Host::State::up; });
}

bool Simulation::any_node_sees_split() const {
  return std::ranges::any_of(hosts, [](const auto& host) {
    const auto& node = host->mount().node;
    return node != nullptr && node->membership() != nullptr && node->membership()->core().sees_split();
  });
}

namespace {

Task<Result<>> make_objects(SharedObjects& objects, Operations& operations, BlockNo root, std::uint32_t files,
                            std::uint32_t branches) {
  NewNode directory;
  directory.mode = S_IFDIR | 0755;
  NewNode regular;
  regular.mode = S_IFREG | 0644;
  CO_TRY(const Entry top, co_await operations.names.create(root, "shared", directory, Caller{}));
  objects.top = top.attributes.inode;
  constexpr std::uint32_t kSlotBytes[] = {4096, 64, 1000, 20'000, 512, 8192};
  for (std::uint32_t i = 0; i < files; ++i) {
    SharedFile file;
    file.name = fmt::format("file{}", i);
    file.slot_bytes = kSlotBytes[i % std::size(kSlotBytes)];
    CO_TRY(const Entry made, co_await operations.names.create(objects.top, file.name, regular, Caller{}));
    file.inode = made.attributes.inode;
    objects.files.push_back(std::move(file));
  }
  for (std::uint32_t i = 0; i < 2; ++i) {
    SharedDirectory one{.name = fmt::format("directory{}", i), .inode = {}, .history = {}};
    CO_TRY(const Entry made, co_await operations.names.create(objects.top, one.name, directory, Caller{}));
    one.inode = made.attributes.inode;
    objects.directories.push_back(std::move(one));
  }
  for (std::uint32_t i = 0; i < branches; ++i) {
    CO_TRY(const Entry made, co_await operations.names.create(objects.top, branch_text(i), directory, Caller{}));
    objects.branches.push_back(made.attributes.inode);
  }
  co_return co_await operations.sync();
}

/// A file that is open for as long as the node lives, and has no name.
Task<Result<>> make_orphan(BlockNo directory, Operations& operations) {
  NewNode regular;
  regular.mode = S_IFREG | 0644;
  CO_TRY_VOID(co_await operations.names.create(directory, "orphan", regular, Caller{}));
  CO_TRY_VOID(co_await operations.names.unlink(directory, "orphan"));
  co_return co_await operations.sync();
}

}  // namespace

void Simulation::prepare() {
  if (!run_until(kPatience, [this] { return all_up(); })) return fail_run("not all nodes could mount at the beginning");
  std::optional<Result<>> done;
  auto make = [](Simulation& simulation, std::optional<Result<>>& out) -> Task<void> {
    Host& host = *simulation.hosts.front();
    out = co_await make_objects(simulation.objects, host.mount().operations(), host.mount().root(),
                                simulation.swarm.files, simulation.swarm.branches);
  };
  hosts.front()->work().spawn(make(*this, done));
  run_until(kPatience, [&] { return done.has_value(); });
  if (!done) return fail_run("the shared files could not be made");
  if (!*done) return fail_run("the shared files could not be made: " + done->error().describe());
  prepared_ = true;
}

void Simulation::work() {
  faults_ = std::make_unique<Faults>(*this);
  for (auto& host : hosts)
    host->start_clients();
  faults_->begin();
  run_until(end_ > time.clock.now() ? end_ - time.clock.now() : Duration{}, [] { return false; });
}

/// Everything is healed: all work must come to its end, and all nodes must come back.
void Simulation::settle() {
  trace.line("-", "run", "everything is healed");
  faults_ended_ = true;
  faults_->end();
  wait_until_settled();
}

void Simulation::wait_until_settled() {
  for (auto& host : hosts)
    host->wind_down();
  const bool settled = run_until(kPatience, [this] {
    return all_up() && deaths_.empty() && !any_node_sees_split() && std::ranges::all_of(hosts, [](const auto& host) {
             host->wind_down();
             return host->idle();
           });
  });
  if (settled || failed()) return;
  fail_run(all_up() ? "a request waits for ever" : "not all nodes came back");
}

/// What a dead node had open has to be looked for: once all work has ended, no node comes across it.
void Simulation::leave_orphan() {
  if (!swarm.leaves_orphan) return;
  Host& host = *any_host_up(random);
  std::optional<Result<>> done;
  auto make = [](Simulation& simulation, Operations& operations, std::optional<Result<>>& out) -> Task<void> {
    out = co_await make_orphan(simulation.objects.top, operations);
  };
  host.work().spawn(make(*this, host.mount().operations(), done));
  wait_for([&done] { return done.has_value(); }, "a file cannot be made, removed and synced");
  if (failed()) return;
  if (!*done) return fail_run("a file cannot be made, removed and synced: " + done->error().describe());
  host.kill(Host::Death::process);
  wait_until_settled();
}

void Simulation::print_waiters() {
  for (auto& host : hosts) {
    trace.line(host->name(), "state", "state {}, idle {}", static_cast<int>(host->state()), host->idle());
    if (!host->has_mount()) continue;
    if (host->mount().filesystem) {
      for (const std::string& line : host->filesystem().glocks().waiting())
        trace.line(host->name(), "waits", "{}", line);
    }
    // Before it has a slot a node has no lock manager.
    const auto* node = host->mount().node.get();
    if (node != nullptr && node->membership() != nullptr) {
      const auto& core = node->membership()->core();
      trace.line(host->name(), "state", "membership phase {}, view {}, {}", static_cast<int>(core.phase()),
                 core.view().number.value, core.is_leader() ? "leads" : "follows");
    }
    if (node != nullptr && node->self() != Member{})
      trace.line(host->name(), "locks", "{}", host->mount().node->lock_manager().dump().text());
  }
}

void Simulation::last_look() {
  auto look = [](Simulation& simulation, Host& host, std::uint64_t seed) -> Task<void> {
    User user(simulation, host, Random(seed));
    co_await user.look_at_everything();
  };
  for (auto& host : hosts)
    host->work().spawn(look(*this, *host, random.next()));
  wait_for([this] { return std::ranges::all_of(hosts, [](const auto& host) { return host->idle(); }); },
           "the last look at everything does not end");
  if (!failed()) check_private_trees(*this);
}

/// What the nodes took for their work they give back when it is done: the log is free, and so is memory.
void Simulation::look_for_leftovers() {
  auto look = [](Simulation& simulation, Host& host) -> Task<void> {
    Filesystem& filesystem = host.filesystem();
    const Result<> emptied = co_await filesystem.journal()->empty_log();
    if (!emptied)
      co_return simulation.fail_run(
          fmt::format("node {}: its log cannot be emptied: {}", host.name(), emptied.error().describe()));
    const std::uint32_t free = filesystem.journal()->free_log_blocks();
    if (free + kLogSpareMost < kJournalBlocks)
      co_return simulation.fail_run(
          fmt::format("node {}: {} blocks of its emptied log are free, of {}", host.name(), free, kJournalBlocks));
    BlockCache& cache = filesystem.volume().cache;
    cache.drop_clean();
    if (cache.cached_bytes() > kCacheLeftMost)
      simulation.fail_run(
          fmt::format("node {}: {} bytes of unused blocks stay in memory", host.name(), cache.cached_bytes()));
  };
  for (auto& host : hosts)
    host->work().spawn(look(*this, *host));
  wait_for([this] { return std::ranges::all_of(hosts, [](const auto& host) { return host->idle(); }); },
           "emptying the logs does not end");
}

void Simulation::unmount_all() {
  background_.reset();
  for (auto& host : hosts)
    host->leave();
  const auto has_gone = [](const auto& host) { return host->state() != Host::State::leaving; };
  wait_for([this, has_gone] { return std::ranges::all_of(hosts, has_gone); }, "unmounting does not end");
  for (auto& host : hosts) {
    if (!over_.contains(host->life())) fail_run(fmt::format("node {} could not unmount", host->name()));
  }
}

void Simulation::judge() {
  if (auto wrong = objects.judge(report.undecided)) fail_run(*wrong);
  if (failed()) return;
  if (auto wrong = check_clean_volume(disk.contents(), random.chance(1, 50))) fail_run(*wrong);
}

void Simulation::examine_cut() {
  const PowerCut::Unstable fates[] = {PowerCut::Unstable::random, PowerCut::Unstable::lost, PowerCut::Unstable::landed};
  ++report.cuts_examined;
  const auto fate = fates[random.below(3)];
  trace.line("-", "judge", "what would a power cut leave");
  if (auto wrong = check_crashed_volume(disk.after_cut_now(fate, random.next()), random)) {
    fail_run("a power cut now would leave a damaged volume: " + *wrong);
  }
}

Task<void> Simulation::examine_now_and_then() {
  // Some seconds apart: it takes as long as some seconds of the run.
  for (;;) {
    co_await time.executor.sleep_for(random.between(5000, 40'000) * 1ms);
    if (!failed()) examine_cut();
  }
}

SimulationReport Simulation::run() {
  const Time begin = time.clock.now();
  end_ = begin + options_.time;
  trace.line("-", "run", "seed {}, {} nodes: {}", options_.seed, hosts.size(), swarm.describe());
  background_->spawn(supervise());
  background_->spawn(watch_recoveries());
  if (swarm.quorum == cluster::QuorumPolicy::majority) background_->spawn(watch_votes(*this));
  if (swarm.changes_timeout) background_->spawn(watch_timeout_changes(*this, random.split()));
  if (swarm.copies_disk) background_->spawn(watch_copies(*this, random.split()));
  for (auto& host : hosts)
    host->boot();
  void (Simulation::* const phases[])() = {&Simulation::prepare,     &Simulation::work,
                                           &Simulation::settle,      &Simulation::leave_orphan,
                                           &Simulation::last_look,   &Simulation::look_for_leftovers,
                                           &Simulation::unmount_all, &Simulation::judge};
  {
    VolumeMap map(disk.contents());
    disk_watch.set_journals(map.journals, map.block_shift);
  }
  background_->spawn(examine_now_and_then());
  for (const auto phase : phases) {
    if (!failed()) (this->*phase)();
  }
  report.trace_hash = trace.hash();
  report.trace_lines = trace.lines();
  report.disk_writes = disk_watch.writes();
  report.messages = network.delivered();
  report.virtual_time = time.clock.now() - begin;
  return report;
}

}  // namespace corral::sim
