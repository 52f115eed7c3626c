#include "test/differential/round.h"

#include <deque>
#include <filesystem>

#include <fcntl.h>
#include <sched.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <unistd.h>

#include "test/differential/actor.h"

namespace differential {
namespace {

using Role = Actor::Role;
using namespace std::chrono_literals;

/// The largest folio of ext4.
constexpr uint64_t kLargeFolio = 2 << 20;

LogJudge judge_of(const Round& round) {
  return {round.board->logs, round.capacity, round.options.local ? kLargeFolio : kPage};
}

bool has_time(const Round& round, uint64_t steps_done) {
  return steps_done < round.steps && Clock::now() < round.deadline;
}

void wait_for_file(const Round& round) {
  while (!round.board->created) {
    std::this_thread::sleep_for(500us);
  }
}

/// A descriptor that is opened beside a writer would bypass the page cache.
void wait_for_pollers(const Round& round) {
  while (round.board->pollers_ready != round.pollers) {
    std::this_thread::sleep_for(500us);
  }
}

/// The first writer creates the file.
void begin_writing(const Round& round, Actor& actor, size_t number, Random& random) {
  if (number > 0) {
    wait_for_file(round);
    return wait_for_pollers(round);
  }
  const bool striped = round.is_striped();
  actor.become(striped ? Role::striper : Role::owner);
  actor.create(striped ? round.limit : random.pick<uint64_t>({0, random.below(round.limit)}));
  if (round.pattern == Pattern::close_open || round.pollers != 0) actor.close_writable();
  round.board->created = true;
  wait_for_pollers(round);
}

/// One process uses all nodes, and finishes each call before it makes the next.
void run_sequentially(const Round& round, Random random) {
  LogJudge judge = judge_of(round);
  std::deque<Actor> actors;
  for (size_t node = 0; node < round.nodes(); ++node) {
    actors.emplace_back(round, node, random.next(), judge);
  }
  size_t node = random.below(actors.size());
  begin_writing(round, actors[node], 0, random);
  const auto stay = random.pick<uint64_t>({1, 3, 10});
  for (uint64_t step = 0; has_time(round, step); ++step) {
    if (random.one_in(stay)) node = random.below(actors.size());
    actors[node].become(Role::owner);
    actors[node].step();
  }
}

void set_lock(Pattern pattern, int fd, bool locked) {
  if (pattern == Pattern::flock) {
    call([&] { return flock(fd, locked ? LOCK_EX : LOCK_UN); }, "flock({}, {})", fd, locked ? "LOCK_EX" : "LOCK_UN");
    return;
  }
  struct flock whole_file = {};
  whole_file.l_type = locked ? F_WRLCK : F_UNLCK;
  call([&] { return fcntl(fd, F_SETLKW, &whole_file); }, "fcntl({}, {})", fd, locked ? "F_WRLCK" : "F_UNLCK");
}

/// A writer of the patterns A and B.
void take_turns(const Round& round, size_t node, size_t number, bool lock_other_file, Random random) {
  Board& board = *round.board;
  LogJudge judge = judge_of(round);
  Actor actor(round, node, random.next(), judge);
  begin_writing(round, actor, number, random);
  const bool by_lock = round.pattern == Pattern::flock || round.pattern == Pattern::fcntl;
  const Role between_turns = round.pattern == Pattern::close_open ? Role::reader : Role::waiting;
  actor.become(between_turns);
  int fd = -1;
  if (lock_other_file) {
    fd = static_cast<int>(
        call([&] { return open(round.path(node, "lock").c_str(), O_RDWR | O_CREAT, 0660); }, "open(lock)"));
  }
  for (uint64_t steps = 0; has_time(round, steps * round.writers);) {
    if (by_lock && !lock_other_file) fd = actor.pin();
    Trace::set_awaits_lock(true);
    by_lock ? set_lock(round.pattern, fd, true) : board.turn.lock();
    Trace::set_awaits_lock(false);
    if (++board.turn_holders != 1) fail("two processes hold the exclusive lock");
    actor.become(Role::owner);
    for (uint64_t left = random.magnitude(12); left > 0; --left, ++steps) {
      actor.step();
    }
    if (round.pattern == Pattern::close_open) actor.close_writable();
    --board.turn_holders;
    by_lock ? set_lock(round.pattern, fd, false) : board.turn.unlock();
    actor.unpin();
    actor.become(between_turns);
    for (uint64_t left = random.below(3); left > 0; --left) {
      actor.step();
    }
    // The other writers get a chance at the lock.
    if (round.writers > 1) std::this_thread::sleep_for(50us);
  }
}

/// A writer of the pattern C-race. All writers make a few calls at once, and then one of them judges the burst.
void race(const Round& round, size_t node, size_t number, Random random) {
  Board& board = *round.board;
  LogJudge judge = judge_of(round);
  RaceJudge race_judge(board.burst, node);
  Actor actor(round, node, random.next(), judge);
  begin_writing(round, actor, number, random);
  const uint64_t own_changes = (Burst::kMostChanges + number) / round.writers;
  for (uint64_t burst = 0; !board.last_burst; ++burst) {
    if (round.forbids_racing_mappings()) actor.unmap_all();
    pthread_barrier_wait(&board.barrier);
    actor.become(Role::racer, &race_judge);
    uint64_t changes = random.between(0, 3) == 0 ? 0 : std::min<uint64_t>(own_changes, 2);
    for (uint64_t observations = random.below(3); changes + observations > 0;) {
      if (random.below(changes + observations) < changes) {
        --changes;
        actor.change();
      } else {
        --observations;
        actor.observe();
      }
    }
    pthread_barrier_wait(&board.barrier);
    if (mix(round.seed + burst) % round.writers == number) {
      actor.read_whole_file();
      board.size_may_lag = race_judge.settle(judge);
      actor.become(Role::owner);
      if (judge.contents().size > round.limit) actor.truncate_to(random.below(round.limit));
      board.last_burst = !has_time(round, burst * Burst::kMostChanges);
    }
    pthread_barrier_wait(&board.barrier);
    actor.become(Role::waiting);
    if (board.size_may_lag) actor.await_lowering();
    for (uint64_t left = random.below(4); left > 0; --left) {
      actor.step();
    }
  }
}

/// A writer of the patterns C-page and C-image. It shares pages with the other writers, but no byte.
void write_stripes(const Round& round, size_t node, size_t number, Random random) {
  LogJudge judge = judge_of(round);
  judge.write_to_log(number);
  Actor actor(round, node, random.next(), judge);
  actor.own_stripes(number);
  begin_writing(round, actor, number, random);
  actor.become(Role::striper);
  for (uint64_t step = 0; has_time(round, step); ++step) {
    actor.step();
  }
}

void read_along(const Round& round, size_t node, Random random) {
  LogJudge judge = judge_of(round);
  Actor actor(round, node, random.next(), judge);
  actor.become(Role::reader);
  wait_for_file(round);
  // Some readers arrive when the writer has cached the file already.
  const uint64_t changes_before = random.pick<uint64_t>({0, random.below(round.steps / 4 + 1)});
  const auto rest = random.pick({0us, 100us, 2000us});
  while (!round.board->finished) {
    const bool arrived = round.board->stamps >= changes_before;
    if (arrived) actor.step();
    std::this_thread::sleep_for(arrived ? rest : 200us);
  }
}

void keep_polling(const Round& round, size_t node, Random random) {
  LogJudge judge = judge_of(round);
  BoundsJudge bounds(round.capacity);
  Actor actor(round, node, random.next(), judge);
  actor.become(Role::reader, round.pattern == Pattern::race ? &bounds : nullptr);
  wait_for_file(round);
  actor.open_to_poll();
  ++round.board->pollers_ready;
  const auto rest = random.pick({100us, 1000us, 5000us});
  while (!round.board->finished) {
    actor.poll();
    std::this_thread::sleep_for(rest);
  }
}

/// The kernel runs direct writes in parallel only while the file has no cached handle (fuse_dio_lock()). A visitor
/// leaves pages behind, and its handle keeps appearing and disappearing beside those writes.
void keep_visiting(const Round& round, size_t node, Random random) {
  LogJudge judge = judge_of(round);
  Actor actor(round, node, random.next(), judge);
  actor.become(Role::waiting);
  wait_for_file(round);
  while (!round.board->finished) {
    actor.visit();
  }
}

void run_on_first_cpu() {
  cpu_set_t allowed, first;
  sched_getaffinity(0, sizeof allowed, &allowed);
  CPU_ZERO(&first);
  for (int cpu = 0; cpu < CPU_SETSIZE && CPU_COUNT(&first) == 0; ++cpu) {
    if (CPU_ISSET(cpu, &allowed)) CPU_SET(cpu, &first);
  }
  sched_setaffinity(0, sizeof first, &first);
}

/// A bystander shares its CPU with a busy loop at the lowest priority, so it stalls anywhere within its calls.
void stand_by(const Round& round, size_t node, Kind kind, Random random) {
  LogJudge judge = judge_of(round);
  BoundsJudge bounds(round.capacity);
  Actor actor(round, node, random.next(), judge);
  actor.become(Role::reader, round.pattern == Pattern::race ? &bounds : nullptr);
  wait_for_file(round);
  run_on_first_cpu();
  setpriority(PRIO_PROCESS, 0, 19);
  while (!round.board->finished) {
    actor.repeat(kind);
    // A process that only sleeps and wakes is never preempted.
    for (const auto end = Clock::now() + 1us * random.below(100); Clock::now() < end;) {
    }
  }
}

void add_bystanders(const Round& round, Random& random, std::vector<Process>& processes) {
  processes.push_back({"busy", false, [&round] {
                         run_on_first_cpu();
                         while (!round.board->finished) {
                         }
                       }});
  for (size_t number = 0; number < 4; ++number) {
    const Kind kind = random.pick(
        {Kind::seek_end, Kind::seek_end, Kind::fstat, Kind::stat, Kind::chmod, Kind::chmod, Kind::pread, Kind::load});
    const size_t node = random.below(round.nodes());
    const Random own(random.next());
    if (!round.options.kinds.has(kind) || (kind == Kind::chmod && round.mode_is_known)) continue;
    if (kind == Kind::load && round.forbids_racing_mappings()) continue;
    processes.push_back(
        {fmt::format("bystander-{}", number), false, [=, &round] { stand_by(round, node, kind, own); }});
  }
}

}  // namespace

SharedMutex::SharedMutex() {
  pthread_mutexattr_t attributes;
  pthread_mutexattr_init(&attributes);
  pthread_mutexattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED);
  pthread_mutex_init(&mutex_, &attributes);
}

Round::Round(const Options& run_options, uint64_t round_number)
    : options(run_options),
      number(round_number),
      seed(mix(options.seed) + number),
      pattern(options.patterns[number % options.patterns.size()]),
      kinds(options.kinds),
      deadline(Clock::now() + 1ms * (options.round_ms + 4 * options.longest_delay_ms)),
      board(share<Board>()) {
  Random random(seed);
  // Many faults need a state that some other kind of call would clear, so most rounds leave kinds out.
  const auto tenths_left_out = random.pick<uint64_t>({0, 3, 3, 6});
  for (size_t kind = 0; kind < kKindNames.size(); ++kind) {
    if (random.below(10) < tenths_left_out) kinds.leave_out(static_cast<Kind>(kind));
  }
  if (random.one_in(2)) kinds.leave_out(Kind::bystanders);
  mode_is_known = random.one_in(3) || !kinds.has(Kind::bystanders);
  // The smallest files fit into their dinode.
  limit = random.pick<uint64_t>({3072, 3 * kPage, 3 * kPage, 16 * kPage, 16 * kPage, 80 * kPage, 640 * kPage});
  steps = std::min(options.most_steps, random.pick<uint64_t>({30, 100, 300, options.most_steps}));
  stripe = random.pick<uint64_t>({1, 8, 100, 700});
  writers = std::min(nodes() + random.below(2), kMostWriters);
  if (random.one_in(4)) writers = 2;
  if (pattern == Pattern::sequential) writers = 1;
  if (pattern == Pattern::one_writer) writers = random.between(1, 2);
  pollers = kinds.has(Kind::poll) && pattern != Pattern::sequential ? random.below(3) : 0;
  if (pattern == Pattern::race) limit = std::min(limit, 16 * kPage);
  if (pattern == Pattern::one_page) limit = std::min(limit, 3 * kPage);
  if (pattern == Pattern::image) {
    // The last page is mostly partial. open(2): no filesystem orders O_DIRECT against a mapping's stores.
    stripe = kSector * random.pick<uint64_t>({1, 1, 3, 8});
    limit = stripe * writers * random.between(1, 9);
    kinds.leave_out(Kind::store);
  }
  capacity = (pattern == Pattern::race ? (Burst::kMostChanges + 1) * limit : limit) / kPage * kPage + 2 * kPage;

  board->mode = kFirstMode;
  pthread_barrierattr_t attributes;
  pthread_barrierattr_init(&attributes);
  pthread_barrierattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED);
  pthread_barrier_init(&board->barrier, &attributes, static_cast<unsigned>(writers));
}

bool Round::forbids_racing_mappings() const {
  return pattern == Pattern::race &&
         (kinds.has(Kind::ftruncate) || kinds.has(Kind::truncate) || kinds.has(Kind::open_trunc));
}

std::string Round::path(size_t node, std::string_view name) const {
  return fmt::format("{}/round-{}-{}/{}", options.directories[node], options.seed, number, name);
}

std::vector<Process> processes_of(const Round& round) {
  Random random(~round.seed);
  std::vector<Process> processes;
  const size_t first_node = random.below(round.nodes());
  const bool by_lock = round.pattern == Pattern::flock || round.pattern == Pattern::fcntl;
  const bool lock_other_file = random.one_in(4) && by_lock && round.kinds.has(Kind::lock_file);
  for (size_t number = 0; number < round.writers; ++number) {
    const bool stays = round.pattern == Pattern::one_writer || (round.pattern == Pattern::image && number < 3);
    const size_t node =
        stays ? first_node : (first_node + number + (round.pattern == Pattern::image ? 1 : 0)) % round.nodes();
    const Random own(random.next());
    const auto write = [=, &round] {
      if (round.pattern == Pattern::sequential) return run_sequentially(round, own);
      if (round.pattern == Pattern::race) return race(round, node, number, own);
      if (round.is_striped()) return write_stripes(round, node, number, own);
      take_turns(round, node, number, lock_other_file, own);
    };
    processes.push_back({fmt::format("writer-{}", number), true, write});
  }
  uint64_t readers = round.pattern == Pattern::one_writer ? random.between(1, 3) : random.below(2);
  if (round.pattern == Pattern::sequential || round.pattern == Pattern::race) readers = 0;
  for (size_t number = 0; number < readers; ++number) {
    const size_t node = (first_node + 1 + number) % round.nodes();
    const Random own(random.next());
    processes.push_back({fmt::format("reader-{}", number), false, [=, &round] { read_along(round, node, own); }});
  }
  for (size_t number = 0; number < round.pollers; ++number) {
    const size_t node = random.below(round.nodes());
    const Random own(random.next());
    processes.push_back({fmt::format("poller-{}", number), false, [=, &round] { keep_polling(round, node, own); }});
  }
  if (round.pattern == Pattern::image) {
    const Random own(random.next());
    processes.push_back({"visitor", false, [=, &round] { keep_visiting(round, first_node, own); }});
  }
  if (round.kinds.has(Kind::bystanders)) add_bystanders(round, random, processes);
  return processes;
}

void verify_and_remove(const Round& round) {
  LogJudge judge = judge_of(round);
  for (size_t node = 0; node < round.nodes(); ++node) {
    Actor actor(round, node, round.seed + node, judge);
    actor.become(Role::reader);
    actor.read_whole_file();
    actor.repeat(Kind::stat);
  }
  const auto remove = [&] {
    std::error_code error;
    std::filesystem::remove_all(round.path(round.nodes() - 1, ""), error);
    errno = error.value();
    return error ? -1 : 0;
  };
  call(remove, "remove the directory");
}

}  // namespace differential
