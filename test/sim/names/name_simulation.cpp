#include "test/sim/names/name_simulation.h"

#include <sys/stat.h>

#include "test/sim/names/dentry_control.h"
#include "test/sim/names/name_oracle.h"
#include "test/sim/rejoin/surviving_host.h"

namespace corral::sim {

namespace {

using NamePath = DentryCache::Path;

struct CachingHost {
  CachingHost(test::MountedNode::World world, Trace& trace, Random random, std::string name, Pace pace)
      : host(world, trace, random, kNameJournals, std::move(name)), helpers(world.executor) {
    host.make_control = [this, pace] { return std::make_unique<DentryControl>(cache, host.threads, helpers, pace); };
  }
  SurvivingHost host;
  DentryCache cache{host.threads, host.connection};
  Scope helpers;
};

/// retry_estale()
template <class T>
Task<Result<T>> system_call(Thread& thread, std::string what, std::function<Task<Result<T>>(DentryCache::Call)> body) {
  thread.note("{}", what);
  thread.call = std::move(what);
  Result<T> result = co_await body({thread});
  if (!result && result.error().code() == ESTALE) result = co_await body({thread, true});
  thread.note("{} returns {}", std::exchange(thread.call, {}), result ? 0 : result.error().code());
  co_return result;
}

class NameSimulation {
 public:
  NameSimulation(SimulationOptions options, DiskImage volume) : options_(std::move(options)), disk_(std::move(volume)) {
    if (options_.print_trace) trace_.print_to(stdout);
    disk_.keep_no_history();
    for (const char* name : {"a", "b"}) {
      hosts_.push_back(std::make_unique<CachingHost>(world_, trace_, random_.split(), name, pace_));
      if (random_.chance(2, 3)) hosts_.back()->host.later_flags = protocol::kHasExpireOnly;
      hosts_.back()->cache.on_unhashed = [this](const std::string& unhashed) {
        if (unhashed.starts_with("fixed")) fail_run("the mounts on " + unhashed + " are detached");
      };
    }
    for (const char* directory : {"fixed-0", "fixed-1"})
      for (const char* name : {"0", "1", "2", "fixed"})
        paths_.push_back({directory, name});
    while (crowd_.size() < 16)
      crowd_.push_back({"fixed-0", fmt::format("fixed-{}", crowd_.size() + 2)});
  }

  SimulationReport run() {
    story_.spawn(play_to_the_end());
    const Time limit = options_.until ? executor_.now() + *options_.until : Time::max();
    const auto is_over = [this] { return story_.running() == 0 || report_.wrong || executor_.now() > deadline_; };
    if (time_.run_until(limit, is_over) && story_.running() != 0)
      fail_run("a call never returns" + hosts_[0]->host.threads.describe() + hosts_[1]->host.threads.describe());
    report_.virtual_time = trace_.elapsed();
    report_.messages = network_.delivered();
    report_.trace_lines = trace_.lines();
    report_.trace_hash = trace_.hash();
    return report_;
  }

 private:
  static constexpr Duration kLongestRound = std::chrono::seconds(600);

  void fail_run(std::string what) {
    trace_.line("-", "WRONG", "{}", what);
    if (!report_.wrong) report_.wrong = std::move(what);
  }
  const NamePath& any_path() { return paths_[random_.below(paths_.size())]; }
  static std::string text_of(const NamePath& path) { return path.directory + '/' + path.name; }
  std::uint32_t new_file(bool is_directory) { return (++files_ * 2) + (is_directory ? 1 : 0); }
  static bool is_directory(std::uint32_t file) { return file % 2 == 1; }
  bool may_fail(const CachingHost& at) const { return has_fault_ && &at == hosts_[1].get(); }

  Task<void> look(CachingHost& at, Thread& thread, NamePath path) {
    const NameOracle::Look begun = oracle_.begin_look(path);
    const std::uint64_t replies = thread.replies;
    const Result<std::uint32_t> owner = co_await system_call<std::uint32_t>(
        thread, "stat " + text_of(path), [&](DentryCache::Call call) { return at.cache.stat(call, path); });
    if (thread.replies == replies) ++report_.deeds;
    if (races_ || (!owner && owner.error().code() != ENOENT && may_fail(at))) co_return;
    if (!owner && owner.error().code() != ENOENT) co_return fail_run("stat fails: " + owner.error().describe());
    if (!oracle_.end_look(path, begun, owner.value_or(0)))
      fail_run(fmt::format("{} t{} sees an outdated {} with owner {:#x}", at.host.threads.host, thread.id,
                           text_of(path), owner.value_or(0)));
  }

  Task<Result<>> chown(CachingHost& at, Thread& thread, NamePath path) {
    std::uint32_t owner = 0;
    const auto next = [&](std::uint32_t old) {
      return owner = (NameOracle::identity_of(old) << NameOracle::kVersionBits) + ++versions_;
    };
    CO_TRY_VOID(co_await system_call<void>(thread, "chown " + text_of(path),
                                           [&](DentryCache::Call call) { return at.cache.chown(call, path, next); }));
    if (!path.name.empty()) oracle_.chowned(owner);
    co_return Result<>{};
  }

  Task<Result<>> make(CachingHost& at, Thread& thread, NamePath path) {
    const std::uint32_t file = new_file(random_.chance(1, 4));
    oracle_.begin_change(path, file);
    thread.uid = file << NameOracle::kVersionBits;
    Result<> made = co_await system_call<void>(thread, "make " + text_of(path), [&](DentryCache::Call call) {
      return at.cache.make(call, path, is_directory(file));
    });
    thread.uid = 0;
    co_return made;
  }

  /// Chooses a change that succeeds unless another one races with it.
  Task<Result<>> change_paths(CachingHost& at, Thread& thread, const NamePath& from, const NamePath& to) {
    const std::uint32_t source = oracle_.latest(from);
    const std::uint32_t target = oracle_.latest(to);
    const std::uint64_t kind = random_.below(8);
    if (source == 0) return make(at, thread, from);
    if (kind == 0) return chown(at, thread, {from.directory, ""});
    if (kind <= 2 || from.name == "fixed") return chown(at, thread, from);
    // Across directories the kernel may refuse to move a directory's dentry (docs/reference/races.md).
    const bool may_move = from.directory == to.directory || races_ || !(is_directory(source) || is_directory(target));
    if (kind == 3 || from == to || to.name == "fixed" || !may_move) {
      oracle_.begin_change(from, 0);
      return system_call<void>(thread, "remove " + text_of(from),
                               [&at, from](DentryCache::Call call) { return at.cache.remove(call, from); });
    }
    const bool exchanges = target != 0 && (kind == 4 || is_directory(source) != is_directory(target));
    oracle_.begin_change(from, exchanges ? target : 0);
    oracle_.begin_change(to, source);
    return system_call<void>(
        thread, fmt::format("{} {} and {}", exchanges ? "exchange" : "rename", text_of(from), text_of(to)),
        [&at, from, to, exchanges](DentryCache::Call call) { return at.cache.rename(call, from, to, exchanges); });
  }

  /// Looks through both hosts in turn while the path changes.
  Task<void> watch(NamePath path) {
    Thread first(hosts_[0]->host.threads, {});
    Thread second(hosts_[1]->host.threads, {});
    for (Duration pause = std::chrono::microseconds(100); changing_.contains(path); pause *= 2) {
      co_await executor_.sleep_for(pause);
      co_await look(*hosts_[0], first, path);
      co_await look(*hosts_[1], second, path);
    }
  }

  Task<void> change(CachingHost& at, Thread& thread) {
    const NamePath from = any_path();
    const NamePath to = any_path();
    if (!races_ && (changing_.contains(from) || changing_.contains(to))) co_return;
    changing_.insert({from, to});
    Scope watching(executor_);
    if (random_.chance(1, 3)) {
      for (int times = 0; times < 10; ++times)
        co_await look(at, thread, from);
      watching.spawn(watch(from));
    }
    const Result<> changed = co_await change_paths(at, thread, from, to);
    if (!changed && !races_) fail_run(fmt::format("t{}: a change fails: {}", thread.id, changed.error().describe()));
    for (const NamePath& path : {from, to}) {
      oracle_.end_change(path);
      changing_.erase(path);
    }
    co_await watching.join();
  }

  /// A thread may compute for a while after each call, so that nothing shows whether it has applied its reply.
  Task<void> work(CachingHost& at, bool changes) {
    Thread thread(at.host.threads, pace_);
    for (std::uint64_t left = random_.between(1, 8); left != 0 && !report_.wrong; --left) {
      if (changes && random_.chance(1, 2)) {
        co_await change(at, thread);
      } else {
        const NamePath path = any_path();
        for (std::uint64_t times = random_.chance(1, 2) ? 1 : random_.between(1, 12); times != 0; --times)
          co_await look(at, thread, path);
      }
      if (random_.chance(1, 8)) at.cache.shrink();
      co_await executor_.sleep_for(any_delay(random_, std::chrono::milliseconds(500)));
    }
  }

  /// One host gets leases for a whole directory, and the other one takes all their glocks.
  Task<void> revoke_many(bool first_takes) {
    CachingHost& user = *hosts_[first_takes ? 1 : 0];
    CachingHost& taker = *hosts_[first_takes ? 0 : 1];
    Thread using_thread(user.host.threads, {});
    Thread taking_thread(taker.host.threads, {});
    for (const NamePath& path : crowd_)
      for (int times = 0; times < 10; ++times)
        co_await look(user, using_thread, path);
    for (const NamePath& path : crowd_)
      if (const Result<> changed = co_await chown(taker, taking_thread, path); !changed)
        fail_run("chown fails: " + changed.error().describe());
  }

  Task<void> lose_node() {
    SurvivingHost& host = hosts_[1]->host;
    co_await executor_.sleep_for(any_delay(random_, std::chrono::seconds(1)));
    Result<> done;
    if (random_.chance(1, 2))
      done = co_await host.crash();
    else
      co_await host.fence();
    if (done) done = co_await host.rejoin();
    if (!done) fail_run("the rejoin fails: " + done.error().describe());
    ++report_.deaths;
  }

  /// Reads the owner from the filesystem itself.
  Task<Result<std::uint32_t>> true_owner(NamePath path) {
    Operations& operations = hosts_[0]->host.node().operations();
    const BlockNo directory = directories_.at(path.directory);
    const Result<Entry> entry = co_await operations.names.lookup(directory, path.name);
    if (!entry && entry.error().code() == ENOENT) co_return 0;
    CO_TRY_VOID(entry);
    operations.inodes.forget(entry->attributes.inode, 1);
    co_return entry->attributes.uid;
  }

  /// No call is in flight, so even an owner that the kernel does not ask for must be right.
  Task<Result<>> compare(const std::vector<NamePath>& paths) {
    for (const NamePath& path : paths) {
      CO_TRY(const std::uint32_t owner, co_await true_owner(path));
      oracle_.reset(path, owner);
      for (const auto& at : hosts_) {
        Thread thread(at->host.threads, {});
        const Result<std::uint32_t> seen = co_await system_call<std::uint32_t>(
            thread, "check " + text_of(path),
            [&](DentryCache::Call call) { return at->cache.cached_owner(call, path); });
        if (!seen && seen.error().code() != ENOENT) co_return std::unexpected(seen.error());
        if (seen.value_or(0) != owner)
          co_return fail(ESTALE, "{} keeps {} with owner {:#x} instead of {:#x}", at->host.threads.host, text_of(path),
                         seen.value_or(0), owner);
      }
    }
    co_return Result<>{};
  }

  Task<Result<>> make_fixed_names() {
    test::MountedNode& node = hosts_[0]->host.node();
    for (const char* name : {"fixed-0", "fixed-1"}) {
      NewNode made;
      made.mode = S_IFDIR | 0777;
      CO_TRY(const Entry directory, co_await node.operations().names.create(node.root(), name, made, {}));
      directories_[name] = directory.attributes.inode;
    }
    std::vector<NamePath> files = crowd_;
    files.insert(files.end(), {{"fixed-0", "fixed"}, {"fixed-1", "fixed"}});
    for (const NamePath& path : files) {
      NewNode made;
      made.mode = S_IFREG | 0644;
      Caller owner;
      owner.uid = new_file(false) << NameOracle::kVersionBits;
      CO_TRY(const Entry file,
             co_await node.operations().names.create(directories_[path.directory], path.name, made, owner));
      node.operations().inodes.forget(file.attributes.inode, 1);
    }
    co_return Result<>{};
  }

  /// A lost node's changes may be rolled back, so the oracle judges such a round only if that node makes none.
  Task<Result<>> play() {
    for (const auto& at : hosts_)
      CO_TRY_VOID(co_await at->host.mount());
    CO_TRY_VOID(co_await make_fixed_names());
    for (Duration played{}; played < options_.time && !report_.wrong; played += std::chrono::seconds(1)) {
      CO_TRY_VOID(co_await compare(paths_));
      deadline_ = executor_.now() + kLongestRound;
      const bool has_crowd = random_.chance(1, 12);
      races_ = has_fault_ = false;
      if (has_crowd) {
        CO_TRY_VOID(co_await compare(crowd_));
        co_await revoke_many(random_.chance(1, 2));
      }
      races_ = random_.chance(1, 3);
      has_fault_ = random_.chance(1, 10);
      trace_.line("-", "round", "races {}, fault {}", races_, has_fault_);
      Scope round(executor_);
      if (has_fault_) round.spawn(lose_node());
      for (const auto& at : hosts_)
        for (std::uint64_t left = random_.between(1, 4); left != 0; --left)
          round.spawn(work(*at, races_ || !may_fail(*at)));
      co_await round.join();
      for (const auto& at : hosts_)
        co_await at->helpers.join();
      if (has_crowd) CO_TRY_VOID(co_await compare(crowd_));
    }
    CO_TRY_VOID(co_await compare(paths_));
    for (const auto& at : hosts_)
      CO_TRY_VOID(co_await at->host.unmount());
    co_return Result<>{};
  }

  Task<void> play_to_the_end() {
    if (const Result<> played = co_await play(); !played) fail_run(played.error().describe());
  }

  const SimulationOptions options_;
  VirtualTime time_;
  Executor& executor_ = time_.executor;
  Trace trace_{time_.clock};
  Random random_{options_.seed};
  const Pace pace_{.stalls_per_mille = 8U << random_.below(5),
                   .longest_stall = std::chrono::milliseconds(3000 >> (2 * random_.below(3)))};
  SimulatedDisk disk_;
  SimulatedNetwork network_{executor_, random_.next()};
  test::SimulatedLinks::Ends ends_;
  test::MountedNode::World world_{executor_, executor_, disk_, network_, ends_};
  std::vector<std::unique_ptr<CachingHost>> hosts_;
  std::vector<NamePath> paths_;
  std::vector<NamePath> crowd_;  ///< enough names for a notification, which only revoke_many() changes
  std::map<std::string, BlockNo> directories_;
  NameOracle oracle_;
  std::set<NamePath> changing_;
  bool races_ = false;  ///< the changes of one path overlap, so only the state after the round is judged
  bool has_fault_ = false;
  std::uint32_t files_ = 0;
  std::uint32_t versions_ = 0;
  Time deadline_ = executor_.now() + kLongestRound;
  SimulationReport report_;
  Scope story_{executor_};
};

}  // namespace

SimulationReport simulate_names(const SimulationOptions& options, DiskImage volume) {
  return NameSimulation(options, std::move(volume)).run();
}

}  // namespace corral::sim
