#include "fs/fuse/state/activity.h"

#include "fs/fuse/kernel/encode.h"

namespace corral {

namespace {
/// A sample reads /proc for at most one new thread in this time, on average. That bounds its cost to about 2%.
constexpr Duration kBetweenThreadReads = std::chrono::milliseconds(1);
constexpr std::uint64_t kThreadReadsAtOnce = 100;
/// A shorter wait for a glock that has not moved is the lock manager's ordinary work.
constexpr Duration kLeastLostTime = std::chrono::microseconds(200);
constexpr std::size_t kMostRefusals = 1024;
/// Standbys ask for their lock as seldom as every ten seconds.
constexpr Duration kLongestRetryPause = std::chrono::seconds(15);
constexpr Duration kLateRetry = std::chrono::seconds(1);

bool is_of_file_or_group(GlockName name) {
  return name.type == GlockType::inode || name.type == GlockType::data || name.type == GlockType::resource_group;
}
}  // namespace

RequestLoad& RequestLoad::operator+=(const RequestLoad& other) {
  requests += other.requests;
  read_bytes += other.read_bytes;
  written_bytes += other.written_bytes;
  waits += other.waits;
  return *this;
}

Activity::Tracked::Tracked(Activity& activity, const Request& request, BlockNo inode, CancellationToken& token)
    : activity_(activity),
      token_(token),
      unique_(request.header().unique),
      thread_(request.header().pid),
      opcode_(request.header().opcode),
      inode_(inode),
      begun_(request.begun()) {
  if (opcode_ == FUSE_SETLKW)
    if (const Result<FileLock> wanted = decode_lock(request.fixed<fuse_lk_in>());
        wanted && wanted->mode != FileLockMode::unlocked)
      wanted_ = *wanted;
  token_.set_thread(thread_);
  token_.wait_clock().start(begun_);
  activity_.running_.push_back(*this);
  activity_.add(thread_, inode_, {.requests = 1});
}

Activity::Tracked::~Tracked() {
  activity_.take_waits(*this);
  activity_.running_.erase(activity_.running_.iterator_to(*this));
}

void Activity::take_waits(Tracked& request) {
  const WaitTimes waits = request.token_.wait_clock().take();
  if (waits.total() == Duration::zero()) return;
  waits_ += waits;
  add(request.thread_, request.inode_, {.waits = waits});
}

/// The caller is no request, so all requests are suspended.
WaitTimes Activity::waits() {
  const Time now = executor_.now();
  for (Tracked& request : running_) {
    request.token_.wait_clock().charge(now);
    take_waits(request);
  }
  return waits_;
}

Activity::Sample::Sample(Activity& activity, Scope scope) : activity_(&activity), begun_(activity.executor_.now()) {
  activity.samples_.push_back(this);
  if (scope != Scope::everything) return;
  // The waits so far belong to earlier samples.
  activity.waits();
  activity.full_samples_.push_back(this);
}

void Activity::Sample::stop() {
  Activity* activity = std::exchange(activity_, nullptr);
  if (activity == nullptr) return;
  if (std::ranges::count(activity->full_samples_, this) != 0) activity->waits();
  duration = activity->executor_.now() - begun_;
  std::erase(activity->samples_, this);
  std::erase(activity->full_samples_, this);
}

const Inode* Activity::find_inode(BlockNo inode) const {
  return filesystem_ != nullptr ? filesystem_->inodes().peek(inode) : nullptr;
}

SeenName Activity::name_of(BlockNo inode) const {
  const Inode* known = find_inode(inode);
  return known != nullptr ? SeenName{known->found_in, known->found_as(), known->is_directory()} : SeenName{};
}

void Activity::add_to(Sample& sample, std::uint32_t thread, BlockNo inode, const RequestLoad& load) {
  sample.total += load;
  const auto [of_thread, is_new_thread] = sample.threads.enter(thread);
  of_thread += load;
  of_thread.file.add(inode, load.weight());
  if (is_new_thread && thread != 0 &&
      sample.threads_read_ < kThreadReadsAtOnce + (executor_.recent() - sample.begun_) / kBetweenThreadReads) {
    ++sample.threads_read_;
    of_thread.facts = facts_of_thread(thread);
  }
  const auto [of_file, is_new_file] = sample.files.enter(inode);
  of_file += load;
  if (thread != 0) of_file.thread.add(thread, load.weight());
  if (is_new_file) of_file.name = name_of(inode);
}

Activity::Moves& Activity::enter_moving(Sample& sample, GlockName name) {
  const auto [moves, is_new] = sample.moving.enter(BlockNo(name.number));
  if (is_new) moves.is_resource_group = name.type == GlockType::resource_group;
  if (moves.is_resource_group) return moves;
  if (moves.name.name.empty()) moves.name = name_of(BlockNo(name.number));
  // The type is known only once the dinode has been read, and the first wait for its glock precedes that.
  if (const Inode* known = find_inode(BlockNo(name.number))) moves.name.is_directory |= known->is_directory();
  return moves;
}

void Activity::handed_over(GlockName name, GlockMode from, std::uint32_t thread) {
  if (!is_of_file_or_group(name)) return;
  for (Sample* sample : samples_) {
    Moves& moves = enter_moving(*sample, name);
    ++(name.type == GlockType::data ? moves.of_data : moves.of_inode);
    if (name.type == GlockType::data && from == GlockMode::exclusive) ++moves.of_exclusive_data;
    if (thread != 0) moves.thread.add(thread, 1);
  }
}

void Activity::waited(GlockName name, Duration time, std::uint32_t thread) {
  if (!is_of_file_or_group(name)) return;
  for (Sample* sample : samples_) {
    if (time < kLeastLostTime && sample->moving.find(BlockNo(name.number)) == nullptr) continue;
    Moves& moves = enter_moving(*sample, name);
    moves.lost += std::min(time, executor_.recent() - sample->begun_);
    moves.thread.add(thread, 1);
  }
}

void Activity::changed(std::uint64_t inode, Change change) {
  for (Sample* sample : samples_)
    if (Moves* moves = sample->moving.find(BlockNo(inode)))
      ++(change == Change::contents ? moves->changes : moves->access_times);
}

bool Activity::Refusals::continue_at(Time now) const {
  return last != first && now - last <= 2 * pause + kLateRetry;
}

void Activity::note_lock_attempt(BlockNo inode, const FileLock& wanted, std::uint32_t thread, bool is_refused) {
  const auto key = std::tuple(inode, wanted.kind, wanted.owner, wanted.first);
  const auto known = refusals_.find(key);
  if (!is_refused) {
    // A read lock may be granted while the owner's write lock is still refused.
    if (known != refusals_.end() && (wanted.mode == FileLockMode::write || known->second.wanted.mode == wanted.mode))
      refusals_.erase(known);
    return;
  }
  const Time now = executor_.now();
  if (known != refusals_.end() && known->second.thread == thread && now - known->second.last <= kLongestRetryPause) {
    known->second = {wanted, thread, known->second.first, now, now - known->second.last};
    return;
  }
  if (now >= next_refusal_sweep_) {
    std::erase_if(refusals_, [now](const auto& entry) { return now - entry.second.last > kLongestRetryPause; });
    next_refusal_sweep_ = now + kLateRetry;
  }
  if (refusals_.size() < kMostRefusals) refusals_.insert_or_assign(key, Refusals{wanted, thread, now, now});
}

std::vector<Activity::LockWait> Activity::lock_waits(std::size_t most, std::size_t& left_out) const {
  std::vector<LockWait> found;
  const Time now = executor_.now();
  left_out = 0;
  for (const Tracked& request : running_) {
    if (request.token_.wait_clock().kind != WaitKind::locks) continue;
    if (found.size() == most) {
      ++left_out;
      continue;
    }
    std::string glock = request.token_.waits_for();
    // A SETLKW may also wait for a glock, before or after the grant.
    const std::optional<FileLock> file_lock = glock.empty() ? request.wanted_ : std::nullopt;
    found.push_back({request.unique_, request.thread_, request.opcode_, request.inode_, now - request.begun_,
                     std::move(glock), file_lock});
  }
  for (const auto& [key, refusals] : refusals_) {
    if (!refusals.continue_at(now)) continue;
    if (found.size() == most)
      ++left_out;
    else
      found.push_back(
          {0, refusals.thread, FUSE_SETLK, std::get<BlockNo>(key), now - refusals.first, {}, refusals.wanted, true});
  }
  return found;
}

}  // namespace corral
