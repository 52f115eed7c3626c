#include "fence/joined_disk.h"

#include <algorithm>
#include <utility>

#include "fence/fencing.h"

namespace corral {

JoinedDisk::JoinedDisk(Executor& executor, SharedDisk& disk, ReservationCapabilities can, WriteGate* writes,
                       const Logger& log)
    : disk_(disk), reserved_(executor, *disk.reservations, can, writes, log) {}

Result<std::unique_ptr<JoinedDisk::Entered>> JoinedDisk::enter() {
  TRY(const bool entered, disk_.share->enter());
  return entered ? std::make_unique<Entered>(*disk_.share) : nullptr;
}

/// After 0, the caller may replace the host's key. A dead mount's mapped files would write under the new one, which no
/// fence of that mount removes.
Task<Result<ReservationKey>> JoinedDisk::key_of_other_writers() {
  CO_TRY(const ReservationKey others, disk_.share->key_of_others());
  if (!others && disk_.stop_mapped_writers) CO_TRY_VOID(co_await disk_.stop_mapped_writers());
  co_return others;
}

Task<Result<ReservationKey>> JoinedDisk::key_of_host() {
  CO_TRY(const ReservationKey others, co_await key_of_other_writers());
  if (!others) co_return others;
  CO_TRY(const RegisteredKeys keys, co_await disk_.reservations->read_keys());
  if (keys.contains(others)) co_return others;
  co_return fail_device(
      EAGAIN, "{}: this host was fenced from the disk, and other mounts that use it may still have I/O in flight",
      name());
}

Task<Result<>> JoinedDisk::join(ReservationKey key, bool is_registered) {
  // Do this first, because a process that finds no mark may register another key.
  CO_TRY_VOID(disk_.share->write_under(key));
  if (is_registered) {
    reserved_.act_as(key);
    co_return co_await disk_.reservations->adopt(key, reserved_.persist());
  }
  CO_TRY_VOID(co_await reserved_.register_own(key));
  // A failed path still has the key that this host registered when it last left (left_key_of()). No fence would remove
  // that key.
  if (!disk_.reservations->multipaths().empty())
    CO_TRY_VOID(co_await reserved_.remove_key(ReservationKey(left_key_of(disk_.host))));
  co_return Result<>{};
}

Task<Result<>> JoinedDisk::give_up() {
  const ReservationKey own = reserved_.own();
  if (!own) co_return Result<>{};
  CO_TRY(const RegisteredKeys keys, co_await disk_.reservations->read_keys());
  // This process was fenced and may still have I/O in flight, so the mark stays until the disk is closed.
  if (!keys.contains(own)) co_return Result<>{};
  CO_TRY(const ReservationKey others, co_await key_of_other_writers());
  Result<> left;
  const ReservationKey after(disk_.reservations->multipaths().empty() ? left_key(own.value) : left_key_of(disk_.host));
  if (!others) left = co_await disk_.reservations->register_key(own, after, reserved_.persist());
  if (!left) co_return left.error().code() == EBADE ? Result<>() : left;
  reserved_.act_as({});
  co_return disk_.share->write_under({});
}

Task<Result<>> JoinedDisk::clear_stale(std::set<ReservationKey>& removed) {
  CO_TRY(const RegisteredKeys keys, co_await disk_.reservations->read_keys());
  const auto is_life = [](ReservationKey key) { return is_life_key(key.value); };
  for (const ReservationKey key : keys.keys) {
    if (is_life(key) || key == reserved_.own() || removed.contains(key)) continue;
    CO_TRY_VOID(co_await reserved_.remove_key(key));
    removed.insert(key);
  }
  if (std::ranges::any_of(keys.keys, is_life)) co_return co_await give_up();
  const ReservationKey own = reserved_.own();
  reserved_.act_as({});
  CO_TRY_VOID(co_await disk_.reservations->register_key(own, {}, reserved_.persist()));
  co_return disk_.share->write_under({});
}

Task<Result<RegisteredKeys>> JoinedDisk::fence(ReservationKey victim) {
  if (victim && victim != reserved_.own()) co_return co_await reserved_.fence(victim);
  if (victim) CO_TRY_VOID(co_await reserved_.settle_in_flight());
  co_return co_await reserved_.check_fenced({});
}

Task<Result<RegisteredKeys>> JoinedDisk::check_fenced(ReservationKey victim) {
  return reserved_.check_fenced(victim == reserved_.own() ? ReservationKey() : victim);
}

/// The host's other mounts may have been fenced without noticing yet.
Task<Result<>> JoinedDisk::register_again(std::function<bool()> certain) {
  CO_TRY(const std::unique_ptr<Entered> here, enter());
  if (!here) co_return fail_device(EAGAIN, "{}: another process of this host is registering", name());
  CO_TRY(const ReservationKey others, co_await key_of_other_writers());
  if (others) co_return reserved_.own_key_lost();
  CO_TRY_VOID(disk_.share->write_under(reserved_.own()));
  co_return co_await reserved_.register_again(std::move(certain));
}

Task<Result<>> JoinedDisk::maintain(std::vector<std::uint64_t> members, std::function<bool()> certain) {
  CO_TRY_VOID(co_await reserved_.keep_in_force(members, [&] { return register_again(certain); }));
  co_return Result<>{};
}

}  // namespace corral
