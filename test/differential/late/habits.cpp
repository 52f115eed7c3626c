#include "test/differential/late/habits.h"

#include <csignal>
#include <utility>

#include <fcntl.h>
#include <linux/fs.h>

namespace differential::late {

Habits::Habits(const Settings& settings, Random& random)
    : settings_(settings),
      random_(random),
      loyalty_(random.pick<uint64_t>({4, 16, 64})),
      crowd_(random.between(1, kLargestCrowd)),
      home_node_(static_cast<uint8_t>(random.below(settings.mounts.size()))),
      home_path_(random.one_in(4) ? 1 : 0),
      source_(random.pick({kDense, kSparse, kSparse})),
      // The smallest files are stuffed into their dinode, and calls on the largest need several requests.
      file_size_(random.pick<uint64_t>({1500, 1500, 64 << 10, 256 << 10, kLargestFile})),
      furthest_(file_size_),
      grows_(random.one_in(2)),
      open_flags_(draw_open_flags()),
      lock_type_(random.pick({LockType::flock, LockType::fcntl, LockType::ofd})) {
  choose_actions();
  // A short copy is over before anything can happen to it.
  if (copies() && usually()) furthest_ = file_size_ = std::max<uint64_t>(file_size_, kLargestFile / 4);
}

void Habits::choose_actions() {
  using enum Action;
  const auto add = [&](uint64_t count, std::initializer_list<Action> choices) {
    for (; count > 0; --count) {
      const Action action = random_.pick(choices);
      if (!settings_.left_out[static_cast<size_t>(action)]) actions_.push_back(action);
    }
  };
  const auto contents = {write, write, aio, uring, store, copy, copy, allocate, punch, zero_range, ftruncate, truncate};
  const auto names = {unlink, rename, rename, link, symlink, mkdir, rmdir, open};
  const auto attributes = {chmod, utimens, utimens, xattr, capability};
  const auto others = {read, read, readahead, stat, fsync};
  // Half of a run's rounds share a subject. A fault that needs many coincidences is then found by some seeds soon.
  Random of_run(mix(settings_.seed));
  Random& chooser = random_.one_in(2) ? of_run : random_;
  const uint64_t subject = chooser.below(8);
  if (subject < 4) {
    const Action favourite = chooser.pick(contents);
    add(4, {favourite});
    add(1, {write});
    add(random_.below(2), contents);
    add(random_.below(2), {unlink, open, ftruncate});
  } else if (subject < 6) {
    locks_ = !settings_.left_out[static_cast<size_t>(lock)];
    add(2, {random_.pick({open, exit})});
    add(random_.below(2), {lock, close, exit});
    add(2, {random_.pick({write, readahead})});
    add(random_.below(2), contents);
  } else {
    add(4, subject == 6 ? names : attributes);
    add(subject == 6 ? 1 : 3, contents);
    add(1, {close, exit});
  }
  add(1, others);
  if (random_.one_in(4)) add(2, random_.pick({contents, names, attributes, {lock, close, exit}}));
  if (actions_.empty()) actions_.push_back(open);
  // Otherwise most steps would be spent on opens.
  while (!std::ranges::all_of(actions_, [&](Action action) { return suits(action, open_flags_); })) {
    open_flags_ = draw_open_flags();
  }
}

void Habits::react_to_death(const Request& request, uint8_t path) {
  using enum Action;
  home_node_ = request.node;
  if (has_range(request.action)) victim_ = request;
  if (path < kChangingPaths) home_path_ = path;
  // A filesystem may need a commit before it reuses the blocks of a removed file.
  const std::vector<Action> replace = {unlink, open, fsync, unlink, open, fsync, unlink, open, fsync, write};
  const auto reactions = random_.pick<std::vector<Action>>({{write},
                                                            {write, write},
                                                            {write, fsync},
                                                            {ftruncate, write},
                                                            replace,
                                                            replace,
                                                            replace,
                                                            replace,
                                                            {stat, read},
                                                            {}});
  std::ranges::copy_if(reactions, std::back_inserter(reactions_),
                       [&](Action action) { return !settings_.left_out[static_cast<size_t>(action)]; });
  if (std::ranges::find(reactions_, unlink) != reactions_.end()) actions_.push_back(unlink);
}

bool Habits::make_long_call() {
  if (is_reacting() || !has_range(actions_.front())) return false;
  reactions_.push_back(actions_.front());
  wants_long_call_ = true;
  return true;
}

bool Habits::may_be_missing(uint8_t path) const {
  return path != 0 || has(Action::unlink) || has(Action::rename);
}

uint8_t Habits::draw_node() {
  return usually() ? home_node_ : static_cast<uint8_t>(random_.below(settings_.mounts.size()));
}

uint8_t Habits::draw_other_node() {
  const size_t nodes = settings_.mounts.size();
  return static_cast<uint8_t>(nodes == 1 ? 0 : (home_node_ + random_.between(1, nodes - 1)) % nodes);
}

uint8_t Habits::draw_path() {
  return usually() ? home_path_ : static_cast<uint8_t>(random_.below(kChangingPaths));
}

uint8_t Habits::draw_source() {
  return usually() ? source_ : static_cast<uint8_t>(random_.below(kPaths.size()));
}

Action Habits::draw_action() {
  if (reactions_.empty()) return actions_[random_.below(actions_.size())];
  const Action action = reactions_.front();
  reactions_.pop_front();
  return action;
}

Interruption Habits::draw_interruption() {
  // Most signals are for a call that the stall blocks. The others hit a call that is running.
  const uint64_t patience = usually() ? random_.between(20'000, 120'000) : random_.magnitude(20'000);
  return {random_.pick({SIGKILL, SIGKILL, SIGKILL, SIGINT, SIGINT, SIGUSR1}), std::chrono::microseconds(patience)};
}

int Habits::draw_open_flags() {
  return random_.pick({O_RDWR, O_RDWR, O_WRONLY}) | random_.pick({0, 0, O_APPEND, O_DIRECT}) |
         random_.pick({0, O_DSYNC});
}

void Habits::draw_range(Request& request, int flags) {
  request.offset = random_.one_in(2) ? 0 : random_.below(file_size_);
  request.length = random_.one_in(2) ? random_.between(1, file_size_) : random_.magnitude(file_size_);
  if (has_range(request.action) && std::exchange(wants_long_call_, false)) {
    request.offset = 0;
    request.length = file_size_;
  } else if (victim_ && !random_.one_in(4)) {
    const uint64_t length = victim_->length * victim_->parts, skipped = random_.one_in(2) ? 0 : random_.below(length);
    request.offset = victim_->offset + skipped;
    request.length = random_.one_in(2) ? length - skipped : random_.magnitude(length - skipped);
  } else if (grows_ && has_range(request.action) && usually()) {
    request.length = std::max(request.length, furthest_ - request.offset + random_.magnitude(file_size_ / 8));
  }
  if (request.action == Action::store) request.length = std::min(request.length, 8 * kPage);
  if (is_asynchronous(request.action)) {
    // Appends that run in parallel have no order.
    if ((flags & O_APPEND) == 0) request.parts = random_.pick<uint64_t>({1, 4, 16});
    request.length = std::max<uint64_t>(request.length / request.parts, 1);
    request.abandons = random_.one_in(4);
  }
  if ((flags & O_DIRECT) != 0) {
    request.offset = request.offset / kPage * kPage;
    request.length = (request.length + kPage - 1) / kPage * kPage;
  }
  if (has_range(request.action)) furthest_ = std::max(furthest_, request.offset + request.length * request.parts);
  request.source_offset = usually() ? request.offset : random_.below(file_size_);
}

Request Habits::draw(Action action, int flags) {
  Request request = {};
  request.action = action;
  request.path = draw_path();
  request.new_path = static_cast<uint8_t>(random_.below(kChangingPaths));
  request.mode = usually() ? 0666 : random_.pick<mode_t>({0600, 0644, 0777});
  request.parts = 1;
  request.lock_type = usually() ? lock_type_ : random_.pick({LockType::flock, LockType::fcntl, LockType::ofd});
  // An fcntl lock needs a descriptor with the matching access mode.
  request.exclusive = (flags & O_ACCMODE) == O_RDWR ? usually() : (flags & O_ACCMODE) == O_WRONLY;
  request.waits = random_.one_in(2);
  draw_range(request, flags);
  switch (action) {
    case Action::open:
      request.flags = usually() ? open_flags_ : random_.one_in(3) ? O_RDONLY : draw_open_flags();
      if (request.flags == O_RDONLY) break;
      // A killed open with O_CREAT is in doubt, and a round has only one such call.
      if (may_be_missing(request.path)) request.flags |= O_CREAT;
      if (!usually()) request.flags |= random_.pick({O_CREAT, O_TRUNC, O_CREAT | O_TRUNC, O_CREAT | O_EXCL});
      break;
    case Action::open_source:
      request.path = draw_source();
      break;
    case Action::allocate:
      request.flags = random_.pick({0, 0, FALLOC_FL_KEEP_SIZE});
      break;
    case Action::punch:
      request.flags = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;
      break;
    case Action::zero_range:
      request.flags = FALLOC_FL_ZERO_RANGE | random_.pick({0, FALLOC_FL_KEEP_SIZE});
      break;
    case Action::rename:
      request.flags = random_.pick({0, 0, RENAME_NOREPLACE, RENAME_EXCHANGE, RENAME_WHITEOUT});
      if (random_.one_in(2)) std::swap(request.path, request.new_path);
      break;
    case Action::mkdir:
    case Action::rmdir:
      request.path = request.new_path;
      break;
    default:
      if (needs_descriptor(action)) request.flags = flags;
  }
  return request;
}

bool suits(Action action, int flags) {
  const int access = flags & O_ACCMODE;
  if (action == Action::store) return access == O_RDWR && (flags & (O_APPEND | O_DIRECT)) == 0;
  if (action == Action::copy) return access != O_RDONLY && (flags & (O_APPEND | O_DIRECT)) == 0;
  if (action == Action::read) return access != O_WRONLY;
  return access != O_RDONLY || !(has_range(action) || action == Action::ftruncate);
}

bool needs_descriptor(Action action) {
  if (action == Action::open || action == Action::exit || action == Action::stat) return false;
  return action < Action::truncate || action > Action::capability;
}

}  // namespace differential::late
