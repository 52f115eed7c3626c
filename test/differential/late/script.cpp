#include "test/differential/late/script.h"

#include <csignal>
#include <thread>
#include <utility>

#include <fcntl.h>
#include <fmt/format.h>
#include <linux/fs.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "test/differential/late/replay.h"

namespace differential::late {
namespace {

constexpr uint8_t kUsers = 3;
/// The records that a round needs for its last step, the exits of its jobs and the probes of locks.
constexpr size_t kCallsAtEnd = 16, kProbesPerNode = 2 * (6 * size_t{kChangingPaths} + 1);

void make_synchronous(const std::string& directory) {
  const int fd = open(directory.c_str(), O_RDONLY | O_DIRECTORY);
  int flags = 0;
  require(fd >= 0 && ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0, "lsattr", directory);
  flags |= FS_SYNC_FL;
  require(ioctl(fd, FS_IOC_SETFLAGS, &flags) == 0, "chattr +S", directory);
  close(fd);
}

}  // namespace

RoundScript::RoundScript(const Settings& settings, SharedState& shared, LaneState& lane, std::string directory,
                         uint64_t seed)
    : settings_(settings),
      shared_(shared),
      lane_(lane),
      directory_(std::move(directory)),
      random_(seed),
      habits_(settings, random_),
      players_(habits_.crowd()) {}

void RoundScript::play() {
  make_directory();
  signals_ = random_.one_in(8);
  for (uint64_t left = random_.below(4); left > 0; --left) {
    add_neighbour();
  }
  if (!random_.one_in(4)) open_everywhere();
  for (uint64_t left = random_.between(2, 8); left > 0; --left) {
    step();
  }
  const uint32_t stall = meet_stall();
  signals_ = !random_.one_in(habits_.locks() ? 2 : 10);
  for (uint64_t left = random_.between(2, habits_.locks() ? 6 : 16); left > 0 && !has_doubt_; --left) {
    step();
    if (shared_.ended.value() >= stall) break;
  }
  while (habits_.is_reacting() && has_room()) {
    step();
  }
  for (uint64_t left = has_doubt_ ? random_.below(3) : 0; left > 0; --left) {
    step();
  }
  signals_ = false;
  await(shared_.ended, stall);
  // What the stall has delayed needs a moment to arrive. Only the chance of finding a fault depends on this time.
  std::this_thread::sleep_for(std::chrono::milliseconds(random_.between(20, 150)));
  probe_locks(false);
  end_neighbours();
  for (const std::unique_ptr<Player>& player : players_) {
    if (player && player->process.is_alive()) call(*player, Action::exit);
  }
  probe_locks(true);
}

/// The preferred file gets contents, often from another node than the one that will use it.
void RoundScript::make_directory() {
  const std::string path = fmt::format("{}/{}", settings_.mounts[home_node()], directory_);
  make_round_directory(path);
  if (random_.one_in(2)) make_synchronous(path);
  const auto creator = start_job(random_.one_in(3) ? habits_.draw_other_node() : home_node(), 0);
  Request request = {};
  request.action = Action::open;
  request.flags = O_WRONLY | O_CREAT;
  request.mode = 0666;
  if (call(*creator, request)) {
    request.action = Action::write;
    request.length = random_.between(1, habits_.file_size());
    call(*creator, request);
  }
  call(*creator, Action::exit);
}

void RoundScript::add_neighbour() {
  Request request = habits_.draw(Action::open, 0);
  if (habits_.copies() && !random_.one_in(4)) request.path = habits_.draw_source();
  const bool is_source = request.path >= kChangingPaths;
  request.flags = is_source ? O_RDWR : random_.pick({O_RDONLY, O_WRONLY, O_RDWR}) | (request.flags & O_CREAT);
  Neighbour neighbour{start_job(random_.one_in(is_source ? 8 : 2) ? home_node() : habits_.draw_other_node(), 0)};
  if (call(*neighbour.player, request) && (is_source || random_.one_in(2))) {
    // A reader beside the changing calls would meet the exceptions of docs/reference/races.md.
    request.action = !is_source          ? Action::keep_syncing
                     : random_.one_in(4) ? Action::keep_reading
                                         : Action::keep_rewriting;
    if (!settings_.left_out[static_cast<size_t>(request.action)]) neighbour.work = request;
    neighbour.waits_for_stall = !is_source && !random_.one_in(4);
  }
  neighbours_.push_back(std::move(neighbour));
}

void RoundScript::start_neighbours(bool stall_has_begun) {
  for (Neighbour& neighbour : neighbours_) {
    if (!neighbour.work || neighbour.record != nullptr || (neighbour.waits_for_stall && !stall_has_begun)) continue;
    neighbour.record = &start_call(*neighbour.player, *neighbour.work);
  }
}

void RoundScript::end_neighbours() {
  for (const Neighbour& neighbour : neighbours_) {
    if (neighbour.record == nullptr) {
      if (neighbour.player->process.is_alive()) call(*neighbour.player, Action::exit);
      continue;
    }
    neighbour.player->process.finish(*neighbour.record, {SIGKILL, {}});
    if (neighbour.record->returned)
      throw std::runtime_error(fmt::format("#{} failed", neighbour.record->request.number));
  }
}

/// Waits until the next stall has begun, or is about to. A stall at a random time would nearly always block an open.
uint32_t RoundScript::meet_stall() {
  const uint32_t stall = shared_.announced.value() + 1;
  lane_.awaits_stall = true;
  await(shared_.announced, stall);
  lane_.awaits_stall = false;
  start_neighbours(false);
  if (random_.one_in(habits_.copies() ? 2 : 3)) {
    if (habits_.make_long_call()) coming_stall_ = stall;
    const uint64_t lead = random_.one_in(2) ? random_.below(kWarning.count()) : random_.magnitude(kWarning.count());
    std::this_thread::sleep_for(kWarning - std::chrono::microseconds(lead));
  } else {
    await(shared_.begun, stall);
    // Lanes that all start at once would take each other's freed kernel objects (see pin_to_cpu() in lane.cpp).
    std::this_thread::sleep_for(std::chrono::microseconds(random_.below(settings_.longest_stall_ms * 100)));
  }
  start_neighbours(true);
  return stall;
}

void RoundScript::await(Beacon& beacon, uint32_t value) {
  lane_.busy_since = 0;
  beacon.await(value);
  lane_.busy_since = elapsed();
}

RoundScript::Player& RoundScript::current_player() {
  std::unique_ptr<Player>& player = players_[current_];
  if (!player || !player->process.is_alive()) {
    player = start_job(habits_.draw_node(), random_.one_in(2) ? 0 : static_cast<uint8_t>(random_.below(kUsers)));
  }
  return *player;
}

/// A job that has its file open can make calls during a stall that would block an open.
void RoundScript::open_everywhere() {
  for (size_t number = players_.size(); number > 0; --number) {
    current_ = number - 1;
    Player& player = current_player();
    if (call(player, Action::open) && habits_.copies()) call(player, Action::open_source);
  }
  if (habits_.locks() && players_[current_]->inode != 0) toggle_lock(*players_[current_]);
}

/// The next call comes from a job of the same node that has the file open, if there is one. Its call needs no open,
/// so it has the best chance to overtake what the dead job has left behind.
void RoundScript::hand_over_from(const Player& dead) {
  const auto heir = std::ranges::find_if(players_, [&](const std::unique_ptr<Player>& player) {
    return player && player->process.is_alive() && player->node == dead.node && player->inode == dead.inode;
  });
  if (heir != players_.end()) current_ = heir - players_.begin();
}

/// The blocks of an unlinked file are free only when no job has it open.
void RoundScript::close_everywhere() {
  for (const std::unique_ptr<Player>& player : players_) {
    if (player && player->inode != 0) call(*player, Action::close);
  }
}

bool RoundScript::has_room() const {
  return lane_.record_count + kCallsAtEnd + kProbesPerNode * settings_.mounts.size() <= kMostSteps;
}

void RoundScript::step() {
  if (!has_room()) return;
  if (!habits_.is_reacting() && random_.one_in(habits_.locks() ? 8 : 3)) current_ = (current_ + 1) % players_.size();
  Player& player = current_player();
  Action action = habits_.draw_action();
  // The replay changes only its fsuid, and so keeps CAP_SETFCAP.
  if (action == Action::capability && player.user != 0) action = Action::xattr;
  if (action == Action::unlink && has_doubt_) close_everywhere();
  if (!prepare(player, action)) return;
  if (action == Action::open) {
    open_file(player);
  } else if (action == Action::lock) {
    toggle_lock(player);
  } else if (call(player, action) && action == Action::unlink && has_doubt_) {
    // A filesystem may free the file in the background.
    std::this_thread::sleep_for(std::chrono::milliseconds(random_.below(60)));
  }
}

/// Opens and closes what the action needs. Returns false if this step is over.
bool RoundScript::prepare(Player& player, Action action) {
  const bool reopens = action == Action::open || (needs_descriptor(action) && !suits(action, player.flags));
  if (player.inode != 0 && reopens && !call(player, Action::close)) return false;
  if (action == Action::open) return true;
  if (player.inode == 0 && (needs_descriptor(action) || habits_.locks())) {
    open_file(player);
    if (player.inode == 0 || habits_.locks() || !suits(action, player.flags)) return false;
  }
  if (action == Action::copy && !player.has_source) return call(player, Action::open_source);
  return true;
}

void RoundScript::open_file(Player& player) {
  if (call(player, Action::open) && habits_.locks()) toggle_lock(player);
}

void RoundScript::toggle_lock(Player& player) {
  Request request = habits_.draw(Action::lock, player.flags);
  Interruption interruption;
  if (const std::optional<LockType> held = locks_.held_by(player.number)) {
    request.action = Action::unlock;
    request.lock_type = *held;
  } else if (locks_.conflicts(request, player.inode)) {
    request.waits = random_.one_in(4);
    // The holder makes no call meanwhile, so only a signal ends this wait.
    if (request.waits) interruption = habits_.draw_interruption();
  }
  has_locked_ = true;
  call(player, request, interruption);
}

/// Every node asks for exclusive locks on every file. With `waits`, no job is left, so each call must succeed.
void RoundScript::probe_locks(bool waits) {
  if (!has_locked_) return;
  for (size_t node = 0; node < settings_.mounts.size(); ++node) {
    const auto prober = start_job(static_cast<uint8_t>(node), 0);
    Request request = {};
    request.flags = O_RDWR;
    request.exclusive = true;
    request.waits = waits;
    for (request.path = 0; request.path < kChangingPaths; ++request.path) {
      request.action = Action::open;
      if (!call(*prober, request)) continue;
      for (const LockType type : {LockType::flock, LockType::fcntl}) {
        request.lock_type = type;
        request.action = Action::lock;
        if (!call(*prober, request)) continue;
        request.action = Action::unlock;
        call(*prober, request);
      }
      call(*prober, Action::close);
    }
    call(*prober, Action::exit);
  }
}

std::unique_ptr<RoundScript::Player> RoundScript::start_job(uint8_t node, uint8_t user) {
  return std::make_unique<Player>(fmt::format("{}/{}", settings_.mounts[node], directory_), ++jobs_started_, node,
                                  user);
}

Record& RoundScript::start_call(Player& player, Request request) {
  Record& record = lane_.records.at(lane_.record_count);
  request.job = player.number;
  request.node = player.node;
  request.user = player.user;
  request.number = static_cast<uint8_t>(lane_.record_count + 1);
  record = {};
  record.request = request;
  lane_.busy_since = record.began = elapsed();
  ++lane_.record_count;
  ++shared_.calls;
  player.process.start(record);
  return record;
}

bool RoundScript::call(Player& player, Request request, Interruption interruption) {
  if (interruption.signal == 0 && signals_ && !has_doubt_) interruption = habits_.draw_interruption();
  if (has_doubt_) {
    request.abandons = false;
    // The replay finds the end of a prefix by its offset, so a copy must not move that end.
    request.source_offset = request.offset;
  }
  const bool is_direct = (request.flags & O_DIRECT) != 0;
  // ext4 lets a direct write of io_uring complete after its process has exited.
  const bool outlives_job = settings_.local && request.action == Action::uring && is_direct;
  if (outlives_job) {
    request.abandons = false;
    interruption = {};
  }
  Record& record = start_call(player, request);
  if (has_range(request.action) && coming_stall_ != 0) await(shared_.begun, std::exchange(coming_stall_, 0));
  player.process.finish(record, interruption);
  note(player, record);
  return player.process.is_alive() && record.response.result >= 0;
}

void RoundScript::note(Player& player, const Record& record) {
  const Action action = record.request.action;
  const int64_t result = record.response.result;
  if (is_in_doubt(record)) {
    has_doubt_ = true;
    habits_.react_to_death(record.request, needs_descriptor(action) ? player.path : record.request.path);
    hand_over_from(player);
  }
  if (record.signal != 0 || record.request.abandons) ++shared_.interrupted.at(static_cast<size_t>(action));
  if (record.returned && action == Action::open && result == 0) {
    player.inode = record.response.inode;
    player.path = record.request.path;
    player.flags = record.request.flags & ~(O_CREAT | O_EXCL | O_TRUNC);
  }
  if (action == Action::open_source && result == 0) player.has_source = true;
  if (action == Action::lock) locks_.judge(record, player.inode);
  if (action == Action::unlock && record.returned) locks_.unlock(player.number);
  if (action == Action::close || !player.process.is_alive()) {
    locks_.close(player.number);
    player.inode = 0;
  }
  // The replay leaves these calls out.
  const bool cannot_map = action == Action::store && result == -ENODEV && settings_.direct_handles_map;
  if (cannot_map || (action == Action::unlock && result != 0)) {
    throw std::runtime_error(fmt::format("#{} returned {}", record.request.number, describe_outcome(result)));
  }
}

}  // namespace differential::late
