#include "test/sim/liveness/liveness_simulation.h"

#include <deque>

#include "fs/node/rejoin_pace.h"
#include "test/sim/liveness/workloads.h"

namespace corral::sim {

namespace {
using namespace std::chrono_literals;

struct LinkFault {
  enum class Kind : std::uint8_t { loses, drops_large, delays, unplugged };
  Kind kind = Kind::loses;
  bool outward = true;
  bool inward = true;
  std::uint32_t percent = 0;
};

class LivenessSimulation {
 public:
  LivenessSimulation(SimulationOptions options, DiskImage volume)
      : options_(std::move(options)), disk_(std::move(volume)) {
    if (options_.print_trace) trace_.print_to(stdout);
    disk_.keep_no_history();
    const std::uint64_t count = options_.nodes != 0 ? options_.nodes : pick({2, 3, 3, 3, 4});
    for (std::uint64_t i = 0; i < std::min<std::uint64_t>(count, kLivenessJournals - 1); ++i)
      hosts_.emplace_back(trace_, std::string(1, static_cast<char>('a' + i)));
    if (options_.scenario != "slow-disk" && hosts_.size() > 1) faulty_ = &hosts_[random_.below(hosts_.size())];
  }

  SimulationReport run() {
    story_.spawn(play());
    time_.run_until(options_.until ? executor_.now() + *options_.until : Time::max(),
                    [this] { return is_over_ || report_.wrong; });
    report_.virtual_time = trace_.elapsed();
    report_.messages = network_.delivered();
    report_.trace_lines = trace_.lines();
    report_.trace_hash = trace_.hash();
    return report_;
  }

 private:
  struct GrayHost final : LogSink {
    GrayHost(Trace& its_trace, std::string its_name) : trace(its_trace), name(std::move(its_name)) {}
    bool enabled(LogLevel level) const override { return level != LogLevel::debug; }
    void write(LogLevel, std::string_view line) override { trace.line(name, "log", "{}", line); }

    Trace& trace;
    std::string name;
    SimulatedThrottle limits;
    std::unique_ptr<test::MountedNode> node;
    std::map<std::string, Time> last_steps;  ///< by workload
  };

  std::uint64_t pick(std::initializer_list<std::uint64_t> values) {
    return values.begin()[random_.below(values.size())];
  }
  bool has_slow_disk() const { return options_.scenario != "bad-link"; }

  void accuse(const GrayHost& host, const std::string& what) {
    if (&host == faulty_ || report_.wrong) return;
    report_.wrong = fmt::format("the healthy host {} {}", host.name, what);
    trace_.line("-", "WRONG", "{}", *report_.wrong);
  }

  Task<Result<>> mount(GrayHost& host) {
    SimulatedDeviceOptions device = SimulatedDeviceOptions::realistic();
    device.read_latency = device.write_latency = {.least = latency_, .most = 2 * latency_};
    device.throttles = {&host.limits, &array_};
    host.node = std::make_unique<test::MountedNode>(world_, random_.next(), device, &host);
    co_return co_await host.node->start(host.name, kLivenessJournals, {}, random_.split());
  }

  Task<void> work(GrayHost& host, Task<Result<>> (*workload)(Workplace)) {
    const std::string name = fmt::format("{}-{}", host.name, ++workloads_);
    const auto stepped = [this, &host, name] {
      host.last_steps[name] = executor_.now();
      ++report_.deeds;
      return executor_.now() < end_;
    };
    stepped();
    const Result<> done = co_await workload({*host.node, name, random_.split(), stepped});
    host.last_steps.erase(name);
    if (!done) accuse(host, "has a failed call: " + done.error().describe());
  }

  Task<void> serve(GrayHost& host, bool is_busy) {
    Scope workloads(executor_);
    workloads.spawn(work(host, share_directory));
    if (is_busy && random_.chance(2, 3)) workloads.spawn(work(host, churn_files));
    if (is_busy && random_.chance(2, 3)) workloads.spawn(work(host, stream_image));
    co_await workloads.join();
  }

  Task<void> keep_rejoining(GrayHost& host) {
    RejoinPace pace;
    co_await serve(host, has_slow_disk());
    while (executor_.now() < end_) {
      ++report_.deaths;
      host.node.reset();
      co_await executor_.sleep_for(pace.lost_partition({}));
      if (co_await mount(host)) co_await serve(host, false);
    }
  }

  void limit_disk() {
    array_.iops = pick({120, 500, 3000});
    array_.bytes_per_second = pick({25, 125}) * 1'000'000;
    array_.queue_depth = pick({64, 256, 1024});
    trace_.line("-", "fault", "{} IOPS, {} B/s, depth {}", array_.iops, array_.bytes_per_second, array_.queue_depth);
    for (GrayHost& host : hosts_) {
      host.limits.iops = pick({120, 500, 100'000});
      host.limits.bytes_per_second = pick({25, 1000}) * 1'000'000;
      host.limits.queue_depth = pick({32, 128, 1024});
    }
  }

  /// Only the carrier tells two hosts apart.
  LinkFault draw_fault() {
    if (hosts_.size() == 2 || random_.chance(1, 8)) return {.kind = LinkFault::Kind::unplugged};
    const std::uint64_t directions = random_.between(1, 3);
    return {static_cast<LinkFault::Kind>(pick({0, 0, 0, 1, 1, 2})), (directions & 1) != 0, (directions & 2) != 0,
            static_cast<std::uint32_t>(pick({2, 10, 20, 40, 70}))};
  }

  void impair(NodeId from, NodeId to, const LinkFault& fault) {
    using enum LinkFault::Kind;
    if (fault.kind == loses) network_.lose(from, to, fault.percent);
    // A ping is the smallest message.
    if (fault.kind == drops_large) network_.drop_larger(from, to, 30 + (2 * fault.percent));
    if (fault.kind == delays) network_.slow_down(from, to, fault.percent * 5ms);
    if (fault.kind == unplugged) network_.cut(from, to);
  }

  /// The faulty host may rejoin in any slot that no healthy host has.
  Task<void> break_links() {
    co_await executor_.sleep_for(random_.between(0, 5000) * 1ms);
    const LinkFault fault = draw_fault();
    trace_.line(faulty_->name, "fault", "kind {}, {}%, out {}, in {}", std::to_underlying(fault.kind), fault.percent,
                fault.outward, fault.inward);
    std::set<NodeId> healthy;
    for (const GrayHost& host : hosts_)
      if (&host != faulty_) healthy.insert(host.node->node->self().node);
    for (NodeId slot(0); slot.value < kLivenessJournals; ++slot.value) {
      if (healthy.contains(slot)) continue;
      if (fault.kind == LinkFault::Kind::unplugged) network_.unplugged.insert(slot);
      for (const NodeId other : healthy) {
        if (fault.outward) impair(slot, other, fault);
        if (fault.inward) impair(other, slot, fault);
      }
    }
  }

  void judge(const GrayHost& host) {
    // A step may wait for a recovery, and for all hosts' logs to be written at 120 IOPS.
    const Duration longest_step = has_slow_disk() ? 180s : 60s;
    const ClusterNode& node = *host.node->node;
    if (const auto& reason = node.end_reason()) return accuse(host, "is out: " + reason->describe());
    if (const Duration worst = node.membership()->heartbeat_latency().worst(); worst > node.failure_timeout() / 4)
      accuse(host, fmt::format("has a heartbeat of {} ms", worst / 1ms));
    for (const auto& [name, time] : host.last_steps)
      if (executor_.now() - time > longest_step) accuse(host, "makes no progress with " + name);
  }

  Task<void> play() {
    // Slots and names are in different orders.
    const std::size_t first = random_.below(hosts_.size());
    for (std::size_t i = 0; i < hosts_.size(); ++i) {
      const Result<> mounted = co_await mount(hosts_[(first + i) % hosts_.size()]);
      if (mounted) continue;
      report_.wrong = mounted.error().describe();
      co_return;
    }
    end_ = executor_.now() + options_.time;
    if (has_slow_disk()) limit_disk();
    Scope healthy(executor_);
    Scope faulty(executor_);
    if (faulty_ != nullptr) faulty.spawn(break_links());
    for (GrayHost& host : hosts_) {
      if (&host == faulty_)
        faulty.spawn(keep_rejoining(host));
      else
        healthy.spawn(serve(host, has_slow_disk()));
    }
    while (healthy.running() != 0) {
      co_await executor_.sleep_for(100ms);
      for (const GrayHost& host : hosts_)
        if (&host != faulty_) judge(host);
    }
    // Nothing may run between the end of the faulty host's calls and the end of its node.
    is_over_ = true;
    co_await executor_.sleep_until(Time::max());
  }

  const SimulationOptions options_;
  VirtualTime time_;
  Executor& executor_ = time_.executor;
  Trace trace_{time_.clock};
  Random random_{options_.seed};
  const Duration latency_ = std::chrono::microseconds(pick({200, 1000, 5000}));
  SimulatedDisk disk_;
  SimulatedThrottle array_;
  SimulatedNetwork network_{executor_, random_.next()};
  test::SimulatedLinks::Ends ends_;
  test::MountedNode::World world_{executor_, executor_, disk_, network_, ends_};
  std::deque<GrayHost> hosts_;
  GrayHost* faulty_ = nullptr;
  std::uint64_t workloads_ = 0;
  Time end_;
  bool is_over_ = false;
  SimulationReport report_;
  Scope story_{executor_};
};
}  // namespace

SimulationReport simulate_liveness(const SimulationOptions& options, DiskImage volume) {
  return LivenessSimulation(options, std::move(volume)).run();
}

}  // namespace corral::sim
