#include "test/sim/cluster/user.h"

#include <algorithm>
#include <cstring>
#include <numeric>

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

using namespace std::chrono_literals;

Task<void> run_user(Simulation& simulation, Host& host, std::uint64_t seed) {
  User user(simulation, host, Random(seed));
  co_await user.run();
}

User::User(Simulation& simulation, Host& host, Random random)
    : simulation_(simulation), host_(host), life_(host.life()), objects_(simulation.objects), random_(random) {}

User::Entry User::begin(std::vector<Operation>& history, Operation operation) {
  began_ = simulation_.time.clock.now();
  operation.life = life_;
  SharedObjects::begin(history, std::move(operation), objects_.next_step());
  ++simulation_.report.deeds;
  return {&history, history.size() - 1};
}

bool User::excused() const {
  return host_.state() == Host::State::lost || host_.path_disturbed || simulation_.is_dead(life_);
}

void User::tell(const std::string& deed, int error) {
  simulation_.trace.line(host_.name(), "op", "life {} {}: {}", life_, deed, error);
}

/// The front of a mount gives no answer of a node that is lost, and holds those of one that is not certain to be a
/// member (Dispatcher::judge_answer). Here such a request is never answered, as if its process had been killed.
bool User::answers_leave() const {
  return host_.state() != Host::State::lost && host_.filesystem().glocks().lock_space().certain();
}

bool User::end(const Entry& entry, int error, std::initializer_list<int> answers) {
  const Duration took = simulation_.time.clock.now() - began_;
  if (simulation_.swarm.patience != Duration{} && took > simulation_.swarm.patience && !excused() && answers_leave())
    simulation_.fail_run(fmt::format("node {}: {} took {} ms", host_.name(), entry->describe(), took / 1ms));
  if (error == EINTR && may_be_killed_) {
    tell(entry->describe() + ", killed", error);
    entry->void_of_effect = true;
    return false;
  }
  const bool answers_deed = error == 0 || std::ranges::find(answers, error) != answers.end();
  if (answers_deed && !answers_leave()) {
    tell(entry->describe() + ", not answered", EIO);
    return false;
  }
  if (answers_deed) {
    entry->error = error;
    entry->end = objects_.next_step();
    tell(entry->describe(), error);
    if (entry->kind == Kind::sync && error == 0) simulation_.note_sync(host_);
    return true;
  }
  tell(entry->describe(), error);
  // The inode may have gone since its name was looked up, unless it is open.
  if ((error == ENOENT || error == ESTALE) && (!has_it_open_ || !answers_leave())) {
    entry->void_of_effect = true;
    return false;
  }
  // A write that the loss of the node interrupts returns a short count (EMSGSIZE here), which no program gets to see.
  const bool is_cut_off = error == EMSGSIZE && !answers_leave();
  if ((error != EIO && error != EBADE && !is_cut_off) || !excused()) {
    simulation_.fail_run(
        fmt::format("node {}: {} ends with {}", host_.name(), entry->describe(), std::strerror(error)));
  }
  return false;
}

Task<Result<>> User::find_everything() {
  CO_TRY(const corral::Entry top, co_await operations().names.lookup(host_.mount().root(), "shared"));
  objects_.top = top.attributes.inode;
  for (std::size_t i = 0; i < objects_.files.size(); ++i) {
    CO_TRY(const corral::Entry file, co_await operations().names.lookup(objects_.top, objects_.files[i].name));
    if (file.attributes.inode != objects_.files[i].inode) co_return fail(ESTALE, "a shared file is another one now");
  }
  for (std::size_t i = 0; i < objects_.directories.size(); ++i) {
    CO_TRY_VOID(co_await operations().names.lookup(objects_.top, objects_.directories[i].name));
  }
  co_return co_await find_branches();
}

Deed User::draw_deed() {
  const auto& weights = simulation_.swarm.weights;
  std::uint64_t draw = random_.below(std::accumulate(weights.begin(), weights.end(), std::uint64_t{0}));
  std::size_t deed = 0;
  while (draw >= weights[deed])
    draw -= weights[deed++];
  return static_cast<Deed>(deed);
}

Task<void> User::run() {
  if (auto found = co_await find_everything(); !found) {
    if (!excused()) simulation_.fail_run(fmt::format("node {}: {}", host_.name(), found.error().describe()));
    co_return;
  }
  const auto pause = static_cast<std::uint64_t>(simulation_.swarm.pause_most.count());
  while (host_.working()) {
    for (std::uint64_t burst = random_.between(1, 12); burst > 0 && host_.working(); --burst)
      co_await act_until_killed(draw_deed());
    co_await host_.processor().executor.sleep_for(Duration(static_cast<Duration::rep>(random_.below(pause + 1))));
  }
}

namespace {
/// One call of the system each.
bool is_one_call(Deed deed) {
  return deed <= Deed::truncate || (deed >= Deed::create && deed <= Deed::link);
}

/// As the front does it for a killed process (fs/fuse/running_requests.h), at any moment.
Task<void> cancel_later(Simulation& simulation, Executor& executor, CancellationToken& token, Duration delay) {
  co_await executor.sleep_for(delay);
  token.cancel();
  co_await executor.sleep_for(3s);
  if (!token.changes()) simulation.fail_run("a process was killed 3 s ago, and its call goes on");
}
}  // namespace

/// Its process has changed nothing where it was told EINTR: the histories will show.
Task<void> User::act_until_killed(Deed deed) {
  if (!simulation_.swarm.kills_clients || !is_one_call(deed) || random_.chance(1, 2)) co_return co_await act(deed);
  Executor& executor = host_.processor().executor;
  CancellationToken token(executor);
  Scope signals(executor);
  signals.spawn(cancel_later(simulation_, executor, token, random_.below(std::uint64_t{1} << random_.below(23)) * 1us));
  may_be_killed_ = true;
  {
    const CancellationScope cancellation_scope(token);
    co_await act(deed);
  }
  may_be_killed_ = false;
}

Task<void> User::look_at_everything() {
  if (auto found = co_await find_everything(); !found) {
    simulation_.fail_run(fmt::format("node {}: {}", host_.name(), found.error().describe()));
    co_return;
  }
  for (SharedFile& file : objects_.files) {
    co_await read_file(file);
    co_await read_size(file);
  }
  for (SharedDirectory& directory : objects_.directories) {
    co_await list(directory);
    for (std::uint32_t name = 0; name < objects_.names; ++name)
      co_await use_found(directory, name);
  }
}

Task<void> User::act(Deed deed) {
  if (deed <= Deed::sync_file || deed == Deed::keep_reading || deed == Deed::lock_file) {
    // The first files are the most popular.
    const std::uint64_t pick = std::min(random_.below(objects_.files.size()), random_.below(objects_.files.size()));
    co_return co_await work_on_file(objects_.files[pick], deed);
  }
  if (deed == Deed::big_file) co_return co_await big_file();
  if (deed == Deed::many_files) co_return co_await many_files();
  if (deed == Deed::private_tree) co_return co_await private_tree();
  if (deed == Deed::sync_all) co_return co_await sync_all();
  if (deed == Deed::freeze) co_return co_await freeze();
  if (deed == Deed::grow) co_return co_await grow();
  if (deed == Deed::move_branch) co_return co_await move_branch();
  if (deed == Deed::change_quota) co_return co_await change_quota();
  if (deed == Deed::fill_limited) co_return co_await fill_limited();
  co_await work_on_names(objects_.directories[random_.below(objects_.directories.size())], deed);
}

std::string User::fresh_name(std::string_view kind) {
  return fmt::format("{}-{}-{}", kind, life_, objects_.next_value());
}

}  // namespace corral::sim
