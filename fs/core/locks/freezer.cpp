#include "fs/core/locks/freezer.h"

#include <cstring>
#include <utility>

#include "base/ondisk/layout.h"

namespace corral {

namespace {

/// The value of the record glock; zeros while the volume is not frozen.
struct Record {
  ondisk::be32 journal_plus_one;
  ondisk::be32 nanoseconds;
  ondisk::be64 seconds;
  ondisk::be64 until;
  std::byte reserved[8];
};
static_assert(sizeof(Record) == std::tuple_size_v<LockValue>);

LockValue value_of(const Freezer::Frozen& frozen) {
  Record record{};
  record.journal_plus_one = frozen.by->value + 1;
  record.seconds = static_cast<std::uint64_t>(frozen.since.seconds);
  record.nanoseconds = frozen.since.nanoseconds;
  record.until = static_cast<std::uint64_t>(frozen.until);
  LockValue value;
  std::memcpy(value.data(), &record, sizeof(record));
  return value;
}

std::optional<Freezer::Frozen> parse(const LockValue& value) {
  Record record;
  std::memcpy(&record, value.data(), sizeof(record));
  if (record.journal_plus_one == 0) return std::nullopt;
  return Freezer::Frozen{.by = JournalId(record.journal_plus_one - 1),
                         .since = {static_cast<std::int64_t>(record.seconds.value()), record.nanoseconds},
                         .until = static_cast<std::int64_t>(record.until.value())};
}

GlockRef glock_of(Volume& volume, GlockName name) {
  return volume.glocks.get(name.type, name.number);
}

}  // namespace

Freezer::Freezer(Volume& volume, JournalId self, std::function<Task<Result<>>()> write_out)
    : volume_(volume),
      self_(self),
      write_out_(std::move(write_out)),
      changes_(glock_of(volume, kFreezeGlock)),
      requests_(glock_of(volume, kThawGlock)),
      record_(glock_of(volume, kFreezeRecordGlock)),
      turn_(volume.executor),
      changed_(volume.executor),
      follower_(std::make_unique<Scope>(volume.executor)),
      thawing_(std::make_unique<Scope>(volume.executor)),
      timer_(std::make_unique<Scope>(volume.executor)),
      peer_pause_(std::make_unique<Scope>(volume.executor)) {}

std::string Freezer::describe(const Frozen& frozen) const {
  if (!frozen.by) return "by another node";
  return *frozen.by == self_ ? "by this node" : fmt::format("by the node with journal {}", frozen.by->value);
}

std::unexpected<Error> Freezer::refuse(const Frozen& frozen) const {
  return fail(EBUSY, "{}: the volume is frozen already, {}; thaw it first (corral thaw)", volume_.device.name(),
              describe(frozen));
}

/// What the record says, for a caller that holds its glock: no node is freezing or thawing then. The record of a node
/// that died is stale, which shows in that the freeze glock can be had.
Task<Result<std::optional<Freezer::Frozen>>> Freezer::frozen_by_record() {
  const auto recorded = parse(record_->value());
  if (!recorded) co_return std::nullopt;
  CO_TRY(const auto changing, co_await changes_->attempt(kChangeMode));
  co_return changing ? std::nullopt : recorded;
}

Task<Result<GlockHolder>> Freezer::enter() {
  CO_TRY_VOID(volume_.check_writable());
  CO_TRY(auto at_once, co_await changes_->attempt(kChangeMode));
  if (at_once) co_return *std::move(at_once);
  {
    CO_TRY(const GlockHolder reading, co_await record_->acquire(GlockMode::shared));
    CO_TRY(const auto frozen, co_await frozen_by_record());
    if (frozen)
      volume_.log.warning("{}: the volume is frozen, {}; mounting waits until it is thawed (corral thaw on any node)",
                          volume_.device.name(), describe(*frozen));
  }
  co_return co_await volume_.change();
}

/// EBUSY where it is frozen already. No other node freezes while the record is held exclusively.
Task<Result<GlockHolder>> Freezer::record_unless_frozen(GlockMode mode) {
  CO_TRY(GlockHolder record, co_await record_->acquire(mode));
  CO_TRY(const auto frozen, co_await frozen_by_record());
  if (!frozen) co_return record;
  co_return refuse(*frozen);
}

Task<void> Freezer::take(std::optional<Result<GlockHolder>>& into, GlockMode mode) {
  into = co_await changes_->acquire(mode);
  changed_.notify_all();
}

/// `give_up` may change meanwhile.
Task<Result<GlockHolder>> Freezer::take_in_time(GlockMode mode, const Time& give_up, std::stop_token stop) {
  const Time began = volume_.executor.now();
  std::optional<Result<GlockHolder>> taken;
  const std::stop_callback wake(stop, [this] { changed_.notify_all(); });
  Scope asking(volume_.executor);  // asks no more when it goes
  asking.spawn(take(taken, mode));
  while (!taken && !stop.stop_requested() && volume_.executor.now() < give_up)
    static_cast<void>(co_await changed_.wait_until(give_up));
  if (taken) co_return *std::move(taken);
  if (stop.stop_requested()) co_return fail(ECANCELED, "{}: freezing was interrupted", volume_.device.name());
  co_return fail(ETIMEDOUT,
                 "{}: not all nodes quiesced within {} s: a long operation is running (corral top, corral locks), or a "
                 "node does not respond (corral status); the volume is not frozen",
                 volume_.device.name(), std::chrono::round<std::chrono::seconds>(give_up - began).count());
}

Task<Result<>> Freezer::freeze(Duration patience, std::stop_token stop, std::optional<std::chrono::seconds> at_most) {
  CO_TRY_VOID(volume_.check_writable());
  const Mutex::Guard turn = co_await turn_.lock();
  if (held_) co_return refuse(*frozen_);
  {
    // Shared first, so that a freeze in vain does not take the record from the node that wrote it.
    CO_TRY(const GlockHolder reading, co_await record_unless_frozen(GlockMode::shared));
  }
  CO_TRY(const GlockHolder record, co_await record_unless_frozen(GlockMode::exclusive));
  CO_TRY(GlockHolder requests, co_await requests_->acquire(GlockMode::shared));
  const Time give_up = volume_.executor.now() + patience;
  auto changes = co_await take_in_time(GlockMode::exclusive, give_up, std::move(stop));
  if (!changes) co_return std::unexpected(changes.error());
  CO_TRY_VOID(co_await come_to_rest());
  frozen_ = Frozen{.by = self_, .since = volume_.clock.wall()};
  if (at_most) frozen_->until = frozen_->since.seconds + at_most->count();
  record_->set_value(value_of(*frozen_));
  held_ = Held{*std::move(changes), std::move(requests)};
  if (at_most) thaw_at_ = volume_.executor.now() + *at_most;
  if (at_most && timer_ && timer_->running() == 0) timer_->spawn(thaw_in_time());
  volume_.log.info("the volume is frozen: writes block on all nodes until it is thawed");
  co_return Result<>{};
}

Task<Result<>> Freezer::come_to_rest() {
  if (volume_.journal->frozen()) co_return Result<>{};
  CO_TRY_VOID(co_await write_out_());
  co_return co_await volume_.journal->freeze();
}

Task<Result<Freezer::Paused>> Freezer::pause(Duration patience, std::stop_token stop) {
  const Mutex::Guard turn = co_await turn_.lock();
  if (held_) co_return refuse(*frozen_);
  Paused paused;
  CO_TRY(paused.record, co_await record_unless_frozen(GlockMode::shared));
  if (volume_.options.read_only) co_return paused;
  const Time give_up = volume_.executor.now() + patience;
  CO_TRY(paused.changes, co_await take_in_time(GlockMode::shared, give_up, std::move(stop)));
  CO_TRY_VOID(volume_.check_writable());
  CO_TRY_VOID(co_await come_to_rest());
  co_return paused;
}

Task<void> Freezer::write_out(std::optional<Result<>>& outcome) {
  outcome = co_await write_out_();
  changed_.notify_all();
}

/// Writing out may wait for a glock of the node that hangs. It then goes on as one change among the others.
Task<Result<GlockHolder>> Freezer::quiesce_for_peer() {
  if (volume_.options.read_only) co_return GlockHolder();
  CO_TRY(GlockHolder changes, co_await take_in_time(GlockMode::shared, resume_at_, {}));
  CO_TRY_VOID(volume_.check_writable());
  if (volume_.journal->frozen()) co_return changes;
  std::optional<Result<>> written;
  Scope writing(volume_.executor);
  writing.spawn(write_out(written));
  while (!written && volume_.executor.now() < resume_at_)
    static_cast<void>(co_await changed_.wait_until(resume_at_));
  if (!written) {
    changes.convert(kChangeMode);
    co_await writing.join();
    co_return fail(ETIMEDOUT);
  }
  CO_TRY_VOID(*written);
  CO_TRY_VOID(co_await volume_.journal->freeze());
  co_return changes;
}

void Freezer::pause_for_peer(Time until, std::function<void()> on_quiesced) {
  resume_at_ = until;
  changed_.notify_all();
  if (peer_pause_ && !is_pausing_for_peer()) peer_pause_->spawn(stay_paused(std::move(on_quiesced)));
}

Task<void> Freezer::stay_paused(std::function<void()> on_quiesced) {
  co_await volume_.executor.yield();  // the caller is receiving a message
  const Result<GlockHolder> changes = co_await quiesce_for_peer();
  if (!changes) co_return;
  has_quiesced_for_peer_ = true;
  on_quiesced();
  while (volume_.executor.now() < resume_at_)
    static_cast<void>(co_await changed_.wait_until(resume_at_));
  has_quiesced_for_peer_ = false;
}

void Freezer::resume() {
  resume_at_ = {};
  changed_.notify_all();
}

Task<Result<>> Freezer::thaw_here() {
  const Mutex::Guard turn = co_await turn_.lock();
  if (!held_) co_return Result<>{};
  auto record = co_await record_->acquire(GlockMode::exclusive);
  if (record) record_->set_value({});
  held_.reset();
  frozen_.reset();
  thaw_at_.reset();
  changed_.notify_all();
  volume_.log.info("the volume is thawed");
  if (!record) co_return std::unexpected(record.error());
  co_return Result<>{};
}

Task<void> Freezer::thaw_here_and_tell() {
  if (const Result<> thawed = co_await thaw_here(); !thawed && !volume_.withdrawn)
    volume_.log.error("thawing: {}", thawed.error().describe());
}

Task<void> Freezer::thaw_in_time() {
  while (thaw_at_ && volume_.executor.now() < *thaw_at_)
    static_cast<void>(co_await changed_.wait_until(*thaw_at_));
  if (!thaw_at_ || !thawing_) co_return;
  volume_.log.info("the freeze has timed out");
  thawing_->spawn(thaw_here_and_tell());
}

void Freezer::thaw_wanted() {
  if (held_ && thawing_) thawing_->spawn(thaw_here_and_tell());
}

Task<Result<>> Freezer::thaw() {
  CO_TRY_VOID(volume_.check_writable());
  if (held_) co_return co_await thaw_here();
  {
    CO_TRY(const GlockHolder reading, co_await record_->acquire(GlockMode::shared));
    CO_TRY(const auto frozen, co_await frozen_by_record());
    if (!frozen && !frozen_) co_return fail(EINVAL, "{}: the volume is not frozen", volume_.device.name());
  }
  {
    CO_TRY(const GlockHolder request, co_await requests_->acquire(GlockMode::exclusive));
  }
  CO_TRY(const GlockHolder changing, co_await volume_.change());
  co_return Result<>{};
}

Task<Result<>> Freezer::giving_up() {
  CO_TRY_VOID(co_await come_to_rest());
  if (!frozen_) frozen_ = Frozen{.by = std::nullopt, .since = volume_.clock.wall()};
  changed_.notify_all();
  if (follower_ && follower_->running() == 0) follower_->spawn(follow());
  co_return Result<>{};
}

/// This node has given up the freeze glock: finds out which node froze the volume, and waits to have the glock again.
Task<void> Freezer::follow() {
  co_await volume_.executor.yield();  // the glock is on its way down
  if (auto reading = co_await record_->acquire(GlockMode::shared)) {
    const auto recorded = parse(record_->value());
    if (recorded && *recorded->by != self_) {
      frozen_ = recorded;
      volume_.log.info("the volume is frozen, {}: writes are blocked", describe(*frozen_));
    }
  }
  if (const auto changing = co_await volume_.change(); !changing) co_return;
  if (held_) co_return;
  if (frozen_ && frozen_->by) volume_.log.info("the volume is thawed");
  frozen_.reset();
}

Task<Result<std::optional<GlockHolder>>> Freezer::change_unless_at_rest() {
  std::optional<Result<GlockHolder>> taken;
  Scope asking(volume_.executor);
  asking.spawn(take(taken, kChangeMode));
  while (!taken && !volume_.withdrawn && !volume_.journal->frozen())
    co_await changed_.wait();
  if (!taken || (!*taken && volume_.journal->frozen())) co_return std::nullopt;
  CO_TRY(GlockHolder holder, *std::move(taken));
  volume_.journal->thaw();
  co_return holder;
}

Task<void> Freezer::close() {
  timer_.reset();
  resume();
  if (peer_pause_) co_await peer_pause_->join();
  peer_pause_.reset();
  if (held_) {
    volume_.log.warning("the volume was frozen by this node, which is unmounting: thawing it");
    co_await thaw_here_and_tell();
  }
  if (thawing_) co_await thawing_->join();
  thawing_.reset();
  follower_.reset();
}

void Freezer::abandon() {
  peer_pause_.reset();
  has_quiesced_for_peer_ = false;
  timer_.reset();
  thawing_.reset();
  follower_.reset();
  held_.reset();
}

}  // namespace corral
