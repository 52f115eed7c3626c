#include "tools/qualify/load_checks.h"

#include <algorithm>
#include <utility>
#include <vector>

#include <fmt/ranges.h>

#include "base/disk/dm/underlying_disks.h"
#include "base/disk/io_scheduler.h"
#include "base/parse_number.h"
#include "dlm/cluster/timing.h"
#include "tools/qualify/fencing_checks.h"

namespace corral::qualify {

using nlohmann::json;
using namespace std::chrono_literals;

namespace {
constexpr std::uint64_t kLoadBlockBytes = 128 << 10;
constexpr std::uint64_t kBlocksOfWriter = 2;
/// They fill the seat, but for the heartbeat's page at its end.
constexpr std::uint64_t kSaturatingWriters = 31;
constexpr Duration kHeartbeatPause = 100ms;

/// Writers that verify each block before they overwrite it, and a heartbeat beside them.
class Load {
 public:
  Load(Bench& bench, Duration time)
      : bench_(bench),
        executor_(bench.disk.executor()),
        scheduled_(executor_, bench.disk.device()),
        end_(bench.now() + time) {}

  /// The writers go through the scheduler of a mount, and the heartbeat passes it.
  Task<void> run(std::uint64_t writers, Duration pause) {
    Scope scope(executor_);
    for (std::uint64_t i = 0; i < writers; ++i)
      scope.spawn(write(bench_.meeting.own_data().part(i, kBlocksOfWriter * kLoadBlockBytes), pause));
    scope.spawn(beat());
    co_await scope.join();
    std::ranges::sort(latencies);
  }

  std::vector<Duration> latencies;
  std::uint64_t bytes = 0;
  std::uint64_t wrong_blocks = 0;
  std::optional<Error> first_error;

 private:
  bool goes_on() const { return !bench_.interrupted && bench_.now() < end_; }

  Task<void> note(Error error) {
    if (!first_error) first_error = std::move(error);
    co_await executor_.sleep_for(kHeartbeatPause);
  }

  /// After a failed write a block may hold anything, which the seed 0 stands for here.
  Task<void> verify(Extent block, std::uint64_t seed) {
    if (seed == 0) co_return;
    const Result<bool> intact = co_await has_pattern(scheduled_, block, seed);
    if (!intact) co_await note(intact.error());
    if (intact && !*intact) ++wrong_blocks;
    bytes += block.length_bytes;
  }

  Task<void> write(Extent extent, Duration pause) {
    std::array<std::uint64_t, kBlocksOfWriter> seeds{};
    for (std::uint64_t turn = 0; goes_on(); ++turn) {
      const Extent block = extent.part(turn % kBlocksOfWriter, kLoadBlockBytes);
      std::uint64_t& seed = seeds[turn % kBlocksOfWriter];
      co_await verify(block, seed);
      seed = bench_.new_seed();
      if (const Result<> written = co_await write_pattern(scheduled_, block, seed, WriteMode::write_through);
          !written) {
        seed = 0;
        co_await note(written.error());
      }
      bytes += block.length_bytes;
      if (pause > 0s) co_await executor_.sleep_for(pause);
    }
    for (std::uint64_t i = 0; i < kBlocksOfWriter; ++i)
      co_await verify(extent.part(i, kLoadBlockBytes), seeds[i]);
  }

  /// A heartbeat lasts from its first attempt to its success.
  Task<void> beat() {
    const Extent data = bench_.meeting.own_data();
    const Extent page{data.offset_bytes + data.length_bytes - 4096, 4096};
    Time began = bench_.now();
    do {
      const Result<> written =
          co_await write_pattern(bench_.disk.device(), page, bench_.new_seed(), WriteMode::write_through);
      if (written || !goes_on()) latencies.push_back(bench_.now() - began);
      if (!written) co_await note(written.error());
      if (written) co_await executor_.sleep_for(kHeartbeatPause);
      if (written) began = bench_.now();
    } while (goes_on());
    if (latencies.empty()) latencies.push_back(bench_.now() - began);
  }

  Bench& bench_;
  Executor& executor_;
  IoScheduler scheduled_;
  Time end_;
};

/// Returns false if data was lost.
bool report_integrity(Bench& bench, const Load& load, const std::string& name) {
  if (load.first_error)
    bench.results.add(
        {Grade::warning, name, "I/O has failed: " + load.first_error->describe(),
         "a node would leave the cluster and rejoin: use multipath, and let it queue while it has no path"});
  if (load.wrong_blocks != 0)
    bench.results.add(
        {Grade::failed, name,
         fmt::format("{} reads have not returned what the disk had acknowledged as durable", load.wrong_blocks),
         "do not use this storage; send the report to its vendor"});
  return load.wrong_blocks == 0;
}

/// How long I/O waits on a dead path before another is tried. An iSCSI connection is found dead by an unanswered ping
/// or command, and then gets recovery_tmo to come back. A Fibre Channel port gets fast_io_fail_tmo, or else
/// dev_loss_tmo.
Duration failover_time(const json& timeouts) {
  const auto time = [&](const char* name) {
    return std::chrono::seconds(std::min<std::uint64_t>(parse_number(timeouts.value(name, "")).value_or(0), 86400));
  };
  if (timeouts.contains("recovery_tmo"))
    return (time("ping_tmo") > 0s ? time("recv_tmo") + time("ping_tmo") : time("command")) + time("recovery_tmo");
  if (timeouts.contains("dev_loss_tmo"))
    return time("fast_io_fail_tmo") > 0s ? time("fast_io_fail_tmo") : time("dev_loss_tmo");
  return time("kato");
}
}  // namespace

void check_timeouts(Bench& bench) {
  constexpr Duration kForFailover = 30s;
  constexpr Duration kLongFailover = 45s;
  bench.results.needs_timeout(may_fail_over(bench.disk.name()) ? kForFailover
                                                               : cluster::Timing::of({}).failure_timeout);
  for (const json& path : bench.facts["paths"]) {
    const json timeouts = path.value("timeouts", json::object());
    std::vector<std::string> settings;
    for (const auto& [name, value] : timeouts.items())
      settings.push_back(fmt::format("{} {}", name, value.get<std::string>()));
    if (settings.empty()) continue;
    const std::string found = fmt::format("{}, in seconds: {}", path.value("name", ""), fmt::join(settings, ", "));
    const Duration failover = is_on_multipath(bench.disk.name()) ? failover_time(timeouts) : 0s;
    // A node's lease lasts three quarters of the failure timeout.
    bench.results.needs_timeout(failover * 3 / 2);
    if (failover > kLongFailover)
      bench.results.add({Grade::warning, "timeouts",
                         fmt::format("{}; a dead path stops I/O for {} s", found, failover / 1s),
                         "set fast_io_fail_tmo 5 in multipath.conf, which also sets recovery_tmo"});
    else
      bench.results.add({Grade::note, "timeouts", found});
  }
}

Task<Result<>> check_saturation(Bench& bench) {
  if (bench.options.load == 0s) {
    bench.results.add(
        {Grade::untested, "saturation", "the disk was not put under load", "repeat the test without --load 0"});
    // A host with an earlier release still expects both.
    CO_TRY_VOID(co_await bench.meeting.exchange());
    CO_TRY_VOID(co_await bench.meeting.exchange());
    co_return Result<>{};
  }
  bench.results.step(fmt::format("saturating the disk for {} s", bench.options.load.count()));
  CO_TRY_VOID(co_await bench.meeting.exchange());
  const Time began = bench.now();
  Load load(bench, bench.options.load);
  co_await load.run(kSaturatingWriters, 0s);
  const double seconds = std::chrono::duration<double>(bench.now() - began).count();
  CO_TRY_VOID(co_await bench.meeting.exchange());
  const Duration worst = load.latencies.back();
  // See Timing::slow_heartbeat().
  bench.results.needs_timeout(8 * worst);
  if (report_integrity(bench, load, "saturation"))
    bench.results.add({Grade::passed, "saturation",
                       fmt::format("at {:.0f} MiB/s of verified I/O, heartbeats took {} ms (median), and at worst",
                                   static_cast<double>(load.bytes >> 20) / seconds,
                                   milliseconds_in(load.latencies[load.latencies.size() / 2])),
                       "", milliseconds_in(worst)});
  co_return Result<>{};
}

Task<Result<>> check_outage(Bench& bench) {
  if (bench.options.outage == 0s) {
    bench.results.add({Grade::untested, "outage", "no cable was pulled, and no controller failed over",
                       "repeat the test with --outage 5min"});
    co_return Result<>{};
  }
  CO_TRY_VOID(co_await bench.meeting.exchange());
  bench.results.step(fmt::format("now pull a cable or fail a controller over, and restore it within {} s",
                                 bench.options.outage.count()));
  Load load(bench, bench.options.outage);
  co_await load.run(4, kHeartbeatPause);
  const Duration worst = load.latencies.back();
  bench.results.needs_timeout(2 * worst);
  if (report_integrity(bench, load, "outage"))
    bench.results.add({Grade::passed, "outage", "no acknowledged write was lost, and I/O stood still for at most", "",
                       milliseconds_in(worst)});
  co_await check_keys_kept(bench);
  CO_TRY_VOID(co_await bench.meeting.exchange());
  co_return Result<>{};
}

}  // namespace corral::qualify
