#include "fs/node/dlm_lock_space.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <utility>

#include "base/check.h"

namespace corral {

namespace {
constexpr std::size_t kDigitsOfBlock = 2;  ///< of a block's number, that tell the family's blocks apart
/// A node that waits for a family waits no longer for the other one's glocks to come down together.
constexpr Duration kLongestLyingDown = std::chrono::milliseconds(250);
constexpr Duration kBetweenLooks = std::chrono::milliseconds(5);

/// A family that this node writes in is promoted if the others have left it. They release idle glocks within three
/// minutes (fs/core/idle_glocks.h), so that is tried after so many calls of tidy() without a callback, and again after
/// twice, and after each multiple of four times as many.
constexpr std::uint32_t kQuietRounds = 8;
constexpr std::size_t kMostPromotions = 4096;

constexpr std::array kFamilyTypes{GlockType::inode, GlockType::iopen, GlockType::data};

class CountedChange {
 public:
  explicit CountedChange(std::size_t& count) : count_(count) { ++count_; }
  ~CountedChange() { --count_; }
  CountedChange(const CountedChange&) = delete;
  CountedChange& operator=(const CountedChange&) = delete;

 private:
  std::size_t& count_;
};

bool has_family(GlockName name) {
  return std::ranges::find(kFamilyTypes, name.type) != kFamilyTypes.end();
}

/// False where that would have to be waited for.
Task<Result<bool>> acquire_at_once(dlm::Lock& lock, dlm::Mode mode) {
  const auto granted = co_await lock.acquire(mode, {.no_queue = true});
  if (!granted && granted.error().code() != EAGAIN) co_return std::unexpected(granted.error());
  co_return granted.has_value();
}

dlm::ResourceName family_resource(std::uint64_t family) {
  return dlm::ResourceName(kGlocks, family == 0 ? "2/xx" : fmt::format("2/{:x}xx", family));
}
}  // namespace

/// A data glock is spelled as its inode glock, with the last two digits shifted to the letters g to v. Both
/// names thus have the same family, and with it the same master.
dlm::ResourceName glock_resource(GlockName name) {
  if (name.type == GlockType::data) {
    std::string text = fmt::format("2/{:02x}", name.number);
    text[text.size() - 2] = static_cast<char>('g' + name.number / 16 % 16);
    text.back() = static_cast<char>('g' + name.number % 16);
    return dlm::ResourceName(kGlocks, text);
  }
  return dlm::ResourceName(kGlocks, fmt::format("{}/{:x}", static_cast<unsigned>(name.type), name.number));
}

std::optional<GlockName> data_glock_of(const dlm::ResourceName& resource) {
  const std::string_view text = resource.bytes();
  const auto is_shifted = [](char digit) { return digit >= 'g' && digit <= 'v'; };
  if (resource.lockspace() != kGlocks || !text.starts_with("2/") || text.size() < 2 + kDigitsOfBlock) return {};
  const std::string_view low = text.substr(text.size() - kDigitsOfBlock);
  if (!std::ranges::all_of(low, is_shifted)) return {};
  std::uint64_t family = 0;
  // NOLINTNEXTLINE(bugprone-suspicious-stringview-data-usage): from_chars() gets both ends.
  std::from_chars(text.data() + 2, low.data(), family, 16);
  return GlockName{GlockType::data, family * kFamilyBlocks + (low[0] - 'g') * 16UL + (low[1] - 'g')};
}

dlm::ResourceName glock_family(const dlm::ResourceName& resource) {
  const bool of_inode = resource.bytes().starts_with("2/") || resource.bytes().starts_with("5/");
  if (resource.lockspace() != kGlocks || !of_inode) return resource;
  std::string_view number = resource.bytes().substr(2);
  number.remove_suffix(std::min(number.size(), kDigitsOfBlock));
  return dlm::ResourceName(kGlocks, fmt::format("inodes/{}", number));
}

dlm::Mode dlm_mode(GlockMode mode) {
  switch (mode) {
    case GlockMode::unlocked:
      return dlm::Mode::null;
    case GlockMode::shared:
      return dlm::Mode::protected_read;
    case GlockMode::deferred:
      return dlm::Mode::concurrent_write;
    case GlockMode::exclusive:
      break;
  }
  return dlm::Mode::exclusive;
}

GlockMode glock_mode(dlm::Mode mode) {
  switch (mode) {
    case dlm::Mode::null:
      return GlockMode::unlocked;
    case dlm::Mode::concurrent_read:
    case dlm::Mode::protected_read:
      return GlockMode::shared;
    case dlm::Mode::concurrent_write:
      return GlockMode::deferred;
    case dlm::Mode::protected_write:
    case dlm::Mode::exclusive:
      break;
  }
  return GlockMode::exclusive;
}

struct DlmLockSpace::Held final : dlm::LockListener {
  Held(DlmLockSpace& in, GlockName of) : space(in), name(of), lock(in.manager_, glock_resource(of), this) {}
  void blocking(dlm::Lock&, dlm::Mode requested) override { space.tell_client(name, glock_mode(requested)); }
  DlmLockSpace& space;
  GlockName name;
  dlm::Lock lock;
};

/// What this node has of a family.
struct DlmLockSpace::Family final : dlm::LockListener {
  Family(DlmLockSpace& in, std::uint64_t of)
      : space(in), number(of), lock(in.manager_, family_resource(of), this), changed(in.executor_) {}
  void blocking(dlm::Lock&, dlm::Mode requested) override {
    others_want = std::max(others_want, requested);
    spare = false;
    quiet_rounds = 0;
    space.attend(*this);
  }
  /// No other node has a glock of the family.
  bool alone() const { return lock.granted() == dlm::Mode::exclusive; }
  /// No node has more than shared glocks of the family.
  bool all_read() const { return lock.granted() == dlm::Mode::protected_read; }
  /// The family's lock lets this node have a glock so, without one of its own.
  bool allows(GlockMode mode) const { return alone() || (all_read() && !changes_something(mode)); }
  bool in_others_way() const { return lock.granted() && !dlm::compatible(*lock.granted(), others_want); }
  bool must_make_way() const { return in_others_way() || (all_read() && writers != 0); }
  /// No other node is to give up anything for what is under way.
  bool only_guesses() const { return changes == guesses; }
  bool unused() const {
    return changes == 0 && !spare &&
           std::ranges::all_of(modes, [](GlockMode mode) { return mode == GlockMode::unlocked; });
  }
  GlockMode& mode_of(GlockName name) {
    const auto type = std::ranges::find(kFamilyTypes, name.type) - kFamilyTypes.begin();
    return modes[name.number % kFamilyBlocks * kFamilyTypes.size() + type];
  }
  GlockName name_at(std::size_t index) const {
    return {kFamilyTypes[index % kFamilyTypes.size()], number * kFamilyBlocks + index / kFamilyTypes.size()};
  }
  std::vector<GlockName> names_where(bool (*condition)(GlockMode)) const {
    std::vector<GlockName> names;
    for (std::size_t index = 0; index < modes.size(); ++index)
      if (condition(modes[index])) names.push_back(name_at(index));
    return names;
  }
  static bool changes_something(GlockMode mode) { return mode > GlockMode::shared; }

  DlmLockSpace& space;
  std::uint64_t number;
  dlm::Lock lock;
  std::array<GlockMode, kFamilyTypes.size() * kFamilyBlocks> modes{};  ///< in which this node has its glocks
  std::size_t changes = 0;                                             ///< of its glocks, under way
  std::size_t writers = 0;                                             ///< of them, to more than shared
  std::size_t guesses = 0;  ///< of them, for which no other node is to give up anything
  dlm::Mode others_want = dlm::Mode::null;
  std::uint32_t quiet_rounds = 0;
  bool spare = false;  ///< wanted in EX, even without glocks
  bool was_written = false;
  bool is_promotion_due = false;
  bool tended = false;      ///< the lock is changing
  bool lying_down = false;  ///< not yet: its glocks come down to shared, if no request here wants more
  Result<> outcome;         ///< once it is an error, the lock can neither be had nor be shared
  Signal changed;
};

DlmLockSpace::DlmLockSpace(Executor& executor, dlm::LockManager& manager, Lease& lease, Logger log)
    : executor_(executor), manager_(manager), lease_(lease), log_(std::move(log)), tending_(executor) {}

DlmLockSpace::~DlmLockSpace() = default;

Task<LockAnswer> DlmLockSpace::change(GlockName name, GlockMode held, GlockMode wanted, LockHow how, LockValue value) {
  CHECK_INVARIANT(held != wanted);
  const auto inherited = inherited_.find(name);
  if (inherited != inherited_.end() && inherited->second != GlockMode::unlocked)
    return change_inherited(name, wanted, how);
  return change_held(name, held, wanted, how, value);
}

Task<LockAnswer> DlmLockSpace::change_held(GlockName name, GlockMode held, GlockMode wanted, LockHow how,
                                           LockValue value) {
  return has_family(name) ? change_in_family(name, held, wanted, how) : change_lock(name, held, wanted, how, value);
}

/// The client has not claimed the glock yet, so it cannot know that the inode is in use. A try-lock must not free it.
Task<LockAnswer> DlmLockSpace::change_inherited(GlockName name, GlockMode wanted, LockHow how) {
  const GlockMode held = inherited_.at(name);
  if (how != LockHow::wait && wanted == GlockMode::exclusive) co_return LockAnswer{.outcome = LockOutcome::denied};
  LockAnswer answer;
  if (held != wanted) answer = co_await change_held(name, held, wanted, LockHow::wait, {});
  if (const auto found = inherited_.find(name); found != inherited_.end() && answer.outcome == LockOutcome::granted)
    found->second = GlockMode::unlocked;
  co_return answer;
}

void DlmLockSpace::tell_client(GlockName name, GlockMode wanted) {
  if (const auto family = families_.find(name.number / kFamilyBlocks); family != families_.end() && has_family(name))
    family->second->quiet_rounds = 0;
  if (paused_ || inherited_.contains(name))
    kept_back_.emplace_back(name, wanted);
  else if (client_ != nullptr)
    client_->blocked(name, wanted);
}

void DlmLockSpace::tell_kept_back() {
  for (const auto& [name, wanted] : std::exchange(kept_back_, {}))
    tell_client(name, wanted);
}

void DlmLockSpace::set_paused(bool paused) {
  paused_ = paused;
  if (!paused) tell_kept_back();
}

std::vector<SavedGlock> DlmLockSpace::save(const std::function<bool(GlockName)>& stays_held) const {
  std::vector<SavedGlock> saved;
  for (const auto& [number, family] : families_)
    for (const GlockName name : family->names_where([](GlockMode mode) { return mode != GlockMode::unlocked; }))
      if (stays_held(name)) saved.push_back({name, family->mode_of(name)});
  for (const auto& [name, held] : locks_)
    if (!has_family(name) && held->lock.granted() && stays_held(name))
      saved.push_back({name, glock_mode(*held->lock.granted())});
  return saved;
}

void DlmLockSpace::inherit(const std::vector<SavedGlock>& glocks) {
  for (const auto& [name, mode] : glocks) {
    inherited_.emplace(name, mode);
    bool has_own_lock = true;
    if (has_family(name)) {
      Family& family = family_of(name);
      const bool is_held = family.lock.granted() || family.lock.adopt();
      CHECK_INVARIANT(is_held);
      family.mode_of(name) = mode;
      has_own_lock = !family.allows(mode);
    }
    const bool is_held = !has_own_lock || lock_of(name).lock.adopt();
    CHECK_INVARIANT(is_held);
  }
  manager_.release_inherited(kGlocks);
}

void DlmLockSpace::end_inheritance() {
  CHECK_INVARIANT(std::ranges::all_of(inherited_, [](const auto& one) { return one.second == GlockMode::unlocked; }));
  inherited_.clear();
  tell_kept_back();
}

DlmLockSpace::Family& DlmLockSpace::family_of(GlockName name) {
  auto& slot = families_[name.number / kFamilyBlocks];
  if (!slot) slot = std::make_unique<Family>(*this, name.number / kFamilyBlocks);
  return *slot;
}

Task<LockAnswer> DlmLockSpace::change_in_family(GlockName name, GlockMode held, GlockMode wanted, LockHow how) {
  const CountedChange counted(changes_);
  Family& family = family_of(name);
  GlockMode& mode = family.mode_of(name);
  CHECK_INVARIANT(mode == held);
  const std::size_t writes = Family::changes_something(wanted) ? 1 : 0;
  const std::size_t guesses = how == LockHow::attempt_unnoticed ? 1 : 0;
  ++family.changes;
  family.writers += writes;
  family.guesses += guesses;
  family.was_written |= writes != 0;
  do {
    attend(family);
    // An attempt waits as well: a node that has the family shares it, whatever it does with its glocks.
    while (family.tended && !family.lying_down)
      co_await family.changed.wait();
  } while (family.outcome && !family.lock.granted() && guesses == 0);
  LockAnswer answer;
  if (!family.outcome) {
    answer.outcome = outcome_of(family.lock.name(), family.outcome.error());
  } else if (!family.lock.granted()) {
    answer.outcome = LockOutcome::denied;
  } else if (!family.allows(wanted)) {
    answer = co_await change_lock(name, held, wanted, how, {});
  } else if (manager_.out_of_cluster()) {
    answer.outcome = LockOutcome::withdrawn;
  }
  if (answer.outcome == LockOutcome::granted) mode = wanted;
  --family.changes;
  family.writers -= writes;
  family.guesses -= guesses;
  if (family.lying_down) family.changed.notify_all();
  if (wanted == GlockMode::unlocked || mode == GlockMode::unlocked) attend(family);
  co_return answer;
}

void DlmLockSpace::attend(Family& family) {
  if (family.tended || leaving_) return;
  const bool due = family.lock.granted() ? family.unused() || family.must_make_way() || family.is_promotion_due : true;
  if (due) tending_.spawn(tend(family));
}

/// One at a time for each family; its glocks are not changed meanwhile.
Task<void> DlmLockSpace::tend(Family& family) {
  family.tended = true;
  while (family.outcome) {
    if (family.unused()) {
      if (!family.lock.granted()) break;
      family.outcome = co_await family.lock.release();
    } else if (!family.lock.granted()) {
      family.outcome = co_await enter(family);
      family.spare &= family.alone();
      if (family.outcome && !family.lock.granted()) break;
    } else if (family.must_make_way()) {
      family.spare = false;
      family.outcome = co_await make_way(family);
    } else if (std::exchange(family.is_promotion_due, false)) {
      family.outcome = co_await promote(family);
    } else {
      break;
    }
  }
  family.tended = false;
  family.changed.notify_all();
  if (family.unused() && !family.lock.granted()) families_.erase(family.number);
}

/// Does nothing where this node only guesses what it will need, and another one would have to give way for that.
Task<Result<>> DlmLockSpace::enter(Family& family) {
  using dlm::Mode;
  family.others_want = Mode::null;
  CO_TRY(bool entered, co_await acquire_at_once(family.lock, Mode::exclusive));
  for (const Mode mode : {Mode::protected_read, Mode::concurrent_write}) {
    if (entered || !family.only_guesses() || family.changes == 0) break;
    CO_TRY(entered, co_await acquire_at_once(family.lock, mode));
  }
  if (entered || family.only_guesses()) co_return Result<>();
  if (family.writers == 0 && client_ != nullptr && client_->reads_widely()) {
    // Tells a node that has the family for itself what this one wants, and does not say yet what it will be.
    CO_TRY_VOID(co_await family.lock.acquire(Mode::concurrent_read));
    if (family.writers == 0) {
      CO_TRY(entered, co_await acquire_at_once(family.lock, Mode::protected_read));
    }
  }
  if (!entered) CO_TRY_VOID(co_await family.lock.acquire(Mode::concurrent_write));
  co_return Result<>();
}

/// For nodes that have asked for the family, or for what this node wants itself.
Task<Result<>> DlmLockSpace::make_way(Family& family) {
  const bool others_read = family.alone() && family.others_want == dlm::Mode::concurrent_read;
  if (others_read && co_await lie_down(family)) {
    family.others_want = dlm::Mode::null;
    CO_TRY_VOID(co_await family.lock.acquire(dlm::Mode::protected_read));
    co_return Result<>();
  }
  Result<> claimed;
  Scope claims(executor_);
  for (const GlockName name : family.names_where([](GlockMode mode) { return mode != GlockMode::unlocked; }))
    claims.spawn(claim(name, family.mode_of(name), claimed));
  co_await claims.join();
  if (!claimed) co_return claimed;
  family.others_want = dlm::Mode::null;
  // Other nodes do the same, and none may wait for the others while it is in their way.
  if (family.all_read()) CO_TRY_VOID(co_await family.lock.acquire(dlm::Mode::concurrent_read));
  CO_TRY_VOID(co_await family.lock.acquire(dlm::Mode::concurrent_write));
  co_return Result<>();
}

/// Brings all glocks of the family down to shared, which together costs little more than for one of them. False if this
/// node is at work under one.
Task<bool> DlmLockSpace::lie_down(Family& family) {
  const auto is_busy = [this](GlockName name) {
    return client_ == nullptr || paused_ || inherited_.contains(name) || client_->is_at_work(name);
  };
  const Time latest = executor_.now() + kLongestLyingDown;
  std::vector<GlockName> left = family.names_where(Family::changes_something);
  if (std::ranges::any_of(left, is_busy)) co_return false;
  family.lying_down = true;
  family.changed.notify_all();
  for (const GlockName name : left)
    client_->blocked(name, GlockMode::shared);
  while (!(left = family.names_where(Family::changes_something)).empty()) {
    const Time now = executor_.now();
    // A holder may wait for what the other node has.
    if (family.writers != 0 || now >= latest || std::ranges::any_of(left, is_busy)) break;
    static_cast<void>(co_await family.changed.wait_until(std::min(latest, now + kBetweenLooks)));
  }
  family.lying_down = false;
  co_return left.empty() && family.writers == 0;
}

/// Makes the family this node's own again, if no other node has it. Its glocks then need no locks, and no master.
Task<Result<>> DlmLockSpace::promote(Family& family) {
  if (family.changes != 0 || family.alone()) co_return Result<>();
  const bool has_locks = !family.all_read();
  family.others_want = dlm::Mode::null;
  CO_TRY(const bool is_alone, co_await acquire_at_once(family.lock, dlm::Mode::exclusive));
  if (!is_alone || !has_locks) co_return Result<>();
  Scope releases(executor_);
  for (const GlockName name : family.names_where([](GlockMode mode) { return mode != GlockMode::unlocked; }))
    releases.spawn(drop_own_lock(name, family.mode_of(name)));
  co_await releases.join();
  co_return Result<>();
}

/// A failure means that the node is out, and its locks with it.
Task<void> DlmLockSpace::drop_own_lock(GlockName name, GlockMode mode) {
  co_await change_lock(name, mode, GlockMode::unlocked, LockHow::wait, {});
}

void DlmLockSpace::set_spare(std::uint64_t block, bool spare) {
  if (leaving_ || (!spare && !families_.contains(block / kFamilyBlocks))) return;
  Family& family = family_of({GlockType::inode, block});
  family.spare = spare && (family.alone() || !family.lock.granted());
  attend(family);
}

void DlmLockSpace::tidy() {
  if (paused_ || leaving_ || !inherited_.empty()) return;
  std::vector<Family*> due;
  for (const auto& [number, family] : families_) {
    if (family->alone() || !family->was_written || due.size() == kMostPromotions) continue;
    const std::uint32_t rounds = ++family->quiet_rounds;
    if (rounds == kQuietRounds || rounds == 2 * kQuietRounds || rounds % (4 * kQuietRounds) == 0)
      due.push_back(family.get());
  }
  for (Family* family : due) {
    family->is_promotion_due = true;
    attend(*family);
  }
  manager_.forget_unused(kGlocks);
}

/// Gets the lock of a glock that this node has granted itself. No other node can have it, not even a dead one.
Task<void> DlmLockSpace::claim(GlockName name, GlockMode mode, Result<>& outcome) {
  const auto granted = co_await lock_of(name).lock.acquire(dlm_mode(mode), {.during_recovery = true});
  if (!granted) outcome = std::unexpected(granted.error());
}

DlmLockSpace::Held& DlmLockSpace::lock_of(GlockName name) {
  auto& slot = locks_[name];
  if (!slot) slot = std::make_unique<Held>(*this, name);
  return *slot;
}

Task<LockAnswer> DlmLockSpace::change_lock(GlockName name, GlockMode held, GlockMode wanted, LockHow how,
                                           LockValue value) {
  const CountedChange counted(changes_);
  dlm::Lock& lock = lock_of(name).lock;
  CHECK_INVARIANT(lock.granted() ? *lock.granted() == dlm_mode(held) : held == GlockMode::unlocked);
  dlm::LockFlags flags;
  flags.value = name.type == GlockType::nondisk;
  flags.no_queue = how != LockHow::wait;
  flags.no_queue_blocking = flags.no_queue && how != LockHow::attempt_unnoticed;
  flags.after_recovery = how == LockHow::attempt_among_living;
  Result<> done;
  if (wanted == GlockMode::unlocked) {
    done = co_await lock.release(flags, value);
    // A node that tried to free an inode relies on this one, which had it in memory, to do so.
    if (client_ != nullptr && lock.unheard()) client_->blocked(name, glock_mode(*lock.unheard()));
  } else if (auto granted = co_await lock.acquire(dlm_mode(wanted), flags, value); !granted) {
    done = std::unexpected(granted.error());
  }
  LockAnswer answer;
  if (!done) answer.outcome = outcome_of(lock.name(), done.error());
  // Zeros where the last node that might have written the value died.
  if (done && lock.value().valid) answer.value = lock.value().bytes;
  if (!lock.granted() && !lock.busy()) locks_.erase(name);
  co_return answer;
}

bool DlmLockSpace::unshared(GlockName name) const {
  if (!has_family(name)) return false;
  const auto family = families_.find(name.number / kFamilyBlocks);
  return family != families_.end() && family->second->alone() && !family->second->tended;
}

bool DlmLockSpace::is_decided_here(GlockName name) const {
  const auto found = has_family(name) ? families_.find(name.number / kFamilyBlocks) : families_.end();
  if (found == families_.end() || found->second->tended) return false;
  const dlm::Lock& lock = found->second->lock;
  return found->second->alone() || (lock.granted() == dlm::Mode::concurrent_write && manager_.masters(lock.name()));
}

Task<NodeSet> DlmLockSpace::holders(GlockName name, GlockMode mode) {
  const WaitScope waiting(WaitKind::locks);
  constexpr NodeSet kAll = ~NodeSet{0};
  const auto found = families_.find(name.number / kFamilyBlocks);
  if (found == families_.end()) co_return kAll;
  // The caller's iopen glock keeps the family in the table.
  Family& family = *found->second;
  while (family.tended)
    co_await family.changed.wait();
  // A node that grants itself shared glocks has taken them after this node's last change.
  if (family.alone() || family.all_read()) co_return 0;
  dlm::Lock probe(manager_, glock_resource(name), nullptr);
  const Result<> granted = co_await probe.acquire(dlm_mode(mode), {.no_queue = true});
  if (granted) co_return 0;
  co_return granted.error().code() == EAGAIN ? probe.value().named_nodes() : kAll;
}

void DlmLockSpace::cancel(GlockName name) {
  if (const auto held = locks_.find(name); held != locks_.end()) held->second->lock.cancel();
}

LockOutcome DlmLockSpace::outcome_of(const dlm::ResourceName& name, const Error& error) const {
  if (error.code() == EAGAIN || error.code() == EDEADLK || error.code() == ECANCELED) return LockOutcome::denied;
  if (error.code() != ESHUTDOWN) log_.error("lock manager: glock {}: {}", name.describe(), error.describe());
  return LockOutcome::withdrawn;
}

Task<void> DlmLockSpace::give_up(dlm::Lock& lock) {
  // A failure means that the node is out, and its locks with it.
  [[maybe_unused]] Result<> released = co_await lock.release();
}

std::uint64_t DlmLockSpace::memory_bytes() const {
  constexpr std::size_t kPlaceBytes = 64;  // in a table, with the allocator's share
  return locks_.size() * (sizeof(Held) + kPlaceBytes) + families_.size() * (sizeof(Family) + kPlaceBytes) +
         manager_.memory_bytes();
}

void DlmLockSpace::wait_no_more() {
  if (client_ != nullptr) client_->wait_no_more();
}

Task<void> DlmLockSpace::leave() {
  leaving_ = true;
  co_await tending_.join();
  Scope releases(executor_);
  for (auto& [name, held] : locks_)
    releases.spawn(give_up(held->lock));
  co_await releases.join();
  locks_.clear();
  for (auto& [number, family] : families_)
    releases.spawn(give_up(family->lock));
  co_await releases.join();
  families_.clear();
}

}  // namespace corral
