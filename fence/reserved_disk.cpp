#include "fence/reserved_disk.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <utility>

namespace corral {

using namespace std::chrono_literals;

namespace {
/// The retry limit for a command with an unknown outcome, or one that races with other nodes.
constexpr int kAttempts = 16;
/// The longest that a disk may take for an accepted command that cannot be aborted.
constexpr Duration kCommandTime = 30s;

/// True for errors after which the keys must be reread and the decision repeated.
bool is_open(const Error& error) {
  return error.code() == EAGAIN || error.code() == ECONNABORTED || error.code() == EBADE;
}
}  // namespace

ReservedDisk::ReservedDisk(Executor& executor, Reservations& reservations, ReservationCapabilities can,
                           WriteGate* writes, Logger log)
    : executor_(executor), reservations_(reservations), can_(can), writes_(writes), log_(std::move(log)) {}

std::unexpected<Error> ReservedDisk::own_key_lost() const {
  return fail_device(EBADE, "this node's key {:016x} was removed from the disk", own_.value);
}

/// This node's key is missing. Either it was fenced, or the disk has lost all keys, which maintain() repairs.
Task<Error> ReservedDisk::why_unregistered() {
  const Result<ReservationState> state = co_await reservations_.read_reservation();
  if (!state) co_return state.error();
  if (state->type != ReservationType::none) co_return own_key_lost().error();
  co_return fail_device(ENOKEY, "the disk has lost the registrations of its nodes, and no longer fences any node")
      .error();
}

/// No other node knows a new incarnation's key yet, so none can have removed it, and registering twice is harmless.
Task<Result<>> ReservedDisk::register_own(ReservationKey key) {
  own_ = key;
  Result<> done = fail_device(EAGAIN, "the registrations change too fast");
  for (int attempt = 0; attempt < kAttempts; ++attempt) {
    done = co_await reservations_.register_and_ignore(key, persist());
    if (!done && done.error().code() == EUSERS)
      co_return fail_device(EUSERS,
                            "{}; the disk has no room for another registration, and needs one for each path of each "
                            "node: remove stale keys (corral fence clear --stale), use fewer paths or nodes, or choose "
                            "another fencing method (corral config set DEVICE fence)",
                            done.error().message());
    if (done || (done.error().code() != EAGAIN && done.error().code() != ECONNABORTED)) co_return done;
  }
  co_return done;
}

Task<Result<>> ReservedDisk::reserve_if_free() {
  Result<> done = fail_device(EAGAIN, "the reservation changes too fast");
  int ignored = 0;
  for (int attempt = 0; attempt < kAttempts; ++attempt) {
    CO_TRY(ReservationState state, co_await reservations_.read_reservation());
    if (state.type == ReservationType::write_exclusive_registrants_only) co_return Result<>{};
    ignored += done && state.type == ReservationType::none ? 1 : 0;
    // A restart of the target would also have removed this node's key, and the next RESERVE would have failed.
    if (ignored == 2)
      co_return fail_device(ENOTSUP,
                            "the disk accepts RESERVE but keeps no reservation, so it would not stop a fenced node: "
                            "choose another fencing method (corral config set DEVICE fence)");
    if (state.type != ReservationType::none)
      co_return fail_device(EBUSY,
                            "other software holds a reservation of type {} with key {:016x} on the disk; clear it "
                            "(sg_persist --out --clear) if it is not in use",
                            static_cast<unsigned>(state.type), state.holder.value);
    done = co_await reservations_.reserve(own_);
    if (!done && !is_open(done.error())) co_return done;
  }
  co_return done;
}

Task<Result<ReservationState>> ReservedDisk::keep_in_force(const std::vector<std::uint64_t>& members,
                                                           std::function<Task<Result<>>()> reregister) {
  CO_TRY(const ReservationState state, co_await reservations_.read_reservation());
  CO_TRY(RegisteredKeys keys, co_await reservations_.read_keys());
  const bool reserved = state.type != ReservationType::none;
  if (!keys.contains(own_)) {
    if (reserved) co_return own_key_lost();
    CO_TRY_VOID(co_await reregister());
    CO_TRY(keys, co_await reservations_.read_keys());
  }
  last_keys_ = keys;
  last_reserved_ = reserved;
  CO_TRY_VOID(co_await reservations_.adopt(own_, persist()));
  // A fenced key can reappear: its host was registering a path, and lost the path before it could unregister. The
  // host's next incarnation could write through that path under the old key.
  for (const ReservationKey key : keys.keys)
    if (reserved && fenced_.contains(key)) CO_TRY_VOID(co_await remove_key(key));
  const bool all_here =
      std::ranges::all_of(members, [&](std::uint64_t key) { return keys.contains(ReservationKey(key)); });
  if (!reserved && all_here) CO_TRY_VOID(co_await reserve_if_free());
  co_return state;
}

cluster::Fencer::Sighting ReservedDisk::sighting(std::uint64_t key) const {
  using Sighting = cluster::Fencer::Sighting;
  if (last_keys_.contains(ReservationKey(key))) return Sighting::registered;
  return last_reserved_ ? Sighting::barred : Sighting::missing;
}

Task<Result<bool>> ReservedDisk::remove_key(ReservationKey victim) {
  bool aborted = false;
  for (int attempt = 0; attempt < kAttempts; ++attempt) {
    CO_TRY(RegisteredKeys keys, co_await reservations_.read_keys());
    if (!keys.contains(own_)) co_return std::unexpected(co_await why_unregistered());
    if (!keys.contains(victim)) co_return aborted;
    const bool with_abort = can_.preempt_and_abort.value_or(true);
    const Result<> done = with_abort ? co_await reservations_.preempt_and_abort(own_, victim)
                                     : co_await reservations_.preempt(own_, victim);
    aborted = done && with_abort;
    // A driver may report an unknown command as a path failure.
    if (!done && with_abort && (done.error().code() == EOPNOTSUPP || attempt == kAttempts / 2))
      can_.preempt_and_abort = false;
    else if (!done && !is_open(done.error()))
      co_return std::unexpected(done.error());
  }
  co_return fail_device(EAGAIN, "key {:016x} is still registered after {} attempts to remove it", victim.value,
                        kAttempts);
}

/// A disk may support LOGICAL UNIT RESET while the path to it does not. Hyper-V and Azure disks fail it, because their
/// driver has no handler (scsi_driver in drivers/scsi/storvsc_drv.c), so SG_SCSI_RESET gives EIO (scsi_ioctl_reset() in
/// scsi_error.c). A container without CAP_SYS_RAWIO gets EACCES.
Task<Result<>> ReservedDisk::settle_in_flight() {
  Result<> reset = fail(EOPNOTSUPP, "the disk cannot abort commands");
  if (can_.logical_unit_reset) reset = co_await reservations_.reset_logical_unit();
  if (reset) co_return reset;
  log_.warning("{}: waiting {} s for the fenced node's in-flight commands", reset.error().describe(),
               kCommandTime / 1s);
  co_await executor_.sleep_for(kCommandTime);
  co_return Result<>{};
}

Task<Result<RegisteredKeys>> ReservedDisk::check_fenced(ReservationKey victim) {
  CO_TRY(RegisteredKeys keys, co_await reservations_.read_keys());
  if (!keys.contains(own_)) co_return std::unexpected(co_await why_unregistered());
  if (keys.contains(victim)) co_return fail_device(EAGAIN, "key {:016x} came back", victim.value);
  CO_TRY(ReservationState state, co_await reservations_.read_reservation());
  if (state.type != ReservationType::write_exclusive_registrants_only)
    co_return fail_device(EAGAIN, "the disk has lost its reservation, and no longer fences any node");
  co_return keys;
}

Task<Result<RegisteredKeys>> ReservedDisk::fence(ReservationKey victim) {
  CO_TRY(const bool aborted, co_await remove_key(victim));
  fenced_.insert(victim);
  // Another node may have removed the key, and have died before it aborted what was in flight.
  if (!aborted) CO_TRY_VOID(co_await settle_in_flight());
  co_return co_await check_fenced(victim);
}

/// The disk had neither a reservation nor keys at the last query.
Task<Result<>> ReservedDisk::register_again(std::function<bool()> certain) {
  std::optional<WriteGate::Hold> hold;
  if (writes_ != nullptr) co_await hold.emplace(*writes_).drained();
  CO_TRY(ReservationState state, co_await reservations_.read_reservation());
  if (state.type != ReservationType::none) co_return own_key_lost();
  if (!certain()) co_return own_key_lost();
  log_.warning("the disk has lost the registrations of its nodes: registering again");
  CO_TRY_VOID(co_await register_own(own_));
  if (certain()) co_return Result<>{};
  const auto lost = own_key_lost();
  [[maybe_unused]] Result<> undone =
      co_await reservations_.register_key(std::exchange(own_, {}), {}, persist());  // or others remove it
  co_return lost;
}

}  // namespace corral
