#include "fence/reservation_fencer.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace corral {

ReservationFencer::ReservationFencer(Executor& executor, Reservations& reservations, ReservationCapabilities can,
                                     WriteGate* writes, cluster::Uuid cluster, Logger log)
    : cluster_(cluster), disk_(executor, reservations, can, writes, std::move(log)), turn_(executor) {}

Task<Result<>> ReservationFencer::admit(Member self) {
  Mutex::Guard turn = co_await turn_.lock();
  CO_TRY_VOID(co_await disk_.register_own(ReservationKey(key_of(self))));
  co_return co_await disk_.reserve_if_free();
}

Task<Result<>> ReservationFencer::resume(Member, std::uint64_t key) {
  const Mutex::Guard turn = co_await turn_.lock();
  disk_.act_as(ReservationKey(key));
  Reservations& reservations = disk_.reservations();
  CO_TRY(const RegisteredKeys keys, co_await reservations.read_keys());
  if (!keys.contains(disk_.own())) co_return disk_.own_key_lost();
  if (!reservations.multipaths().empty()) co_return co_await reservations.adopt(disk_.own(), disk_.persist());
  co_return co_await restore_registration(reservations, disk_.own(), disk_.persist());
}

Task<Result<>> ReservationFencer::verify(Member victim) {
  Mutex::Guard turn = co_await turn_.lock();
  CO_TRY_VOID(co_await disk_.check_fenced(ReservationKey(key_of(victim))));
  co_return Result<>{};
}

Task<Result<>> ReservationFencer::fence(Member victim, std::optional<Duration>) {
  Mutex::Guard turn = co_await turn_.lock();
  const ReservationKey key(key_of(victim));
  CO_TRY(const RegisteredKeys keys, co_await disk_.fence(key));
  disk_.log().info("fenced {}: key {:016x} removed, generation {}", victim.describe(), key.value, keys.generation);
  co_return Result<>{};
}

Task<Result<>> ReservationFencer::maintain(Users users) {
  const auto& [members, others, certain, failure_timeout] = users;
  Mutex::Guard turn = co_await turn_.lock();
  if (!disk_.own()) co_return Result<>{};
  CO_TRY(const ReservationState state,
         co_await disk_.keep_in_force(members, [&] { return disk_.register_again(users.certain); }));
  const bool in_use = std::ranges::find(members, state.holder.value) != members.end() ||
                      std::ranges::find(others, state.holder.value) != others.end();
  if (state.type != ReservationType::write_exclusive_registrants_only || in_use) co_return Result<>{};
  disk_.log().info("taking the reservation over from key {:016x}, whose node has left", state.holder.value);
  CO_TRY_VOID(co_await disk_.remove_key(state.holder));
  co_return Result<>{};
}

Task<Result<>> ReservationFencer::leave(bool last) {
  Mutex::Guard turn = co_await turn_.lock();
  if (!disk_.own()) co_return Result<>{};
  CO_TRY(ReservationState state, co_await disk_.reservations().read_reservation());
  CO_TRY(RegisteredKeys keys, co_await disk_.reservations().read_keys());
  const ReservationKey own = disk_.own();
  const bool reserved = state.type == ReservationType::write_exclusive_registrants_only;
  if (last && reserved && keys.contains(own) && state.holder != own)
    CO_TRY_VOID(co_await disk_.remove_key(state.holder));
  // Unregistering would end the reservation, and let the fenced write until another one is made.
  if (state.holder == own && !last) {
    disk_.act_as({});
    co_return Result<>{};
  }
  co_return co_await give_up_key(keys);
}

Task<Result<>> ReservationFencer::leave_in_force() {
  Mutex::Guard turn = co_await turn_.lock();
  if (!disk_.own()) co_return Result<>{};
  CO_TRY(ReservationState state, co_await disk_.reservations().read_reservation());
  CO_TRY(RegisteredKeys keys, co_await disk_.reservations().read_keys());
  if (state.holder != disk_.own()) co_return co_await give_up_key(keys);
  disk_.log().warning(
      "the disk's reservation stays, held by key {:016x}: a fenced node has not rejoined, and its commands may still "
      "arrive; when you know that it is off, \"corral fence clear --stale\" releases the reservation",
      disk_.own().value);
  disk_.act_as({});
  co_return Result<>{};
}

Task<Result<>> ReservationFencer::give_up_key(const RegisteredKeys& keys) {
  const ReservationKey own = disk_.own();
  disk_.act_as({});
  if (!keys.contains(own)) co_return Result<>{};
  // Some targets (tgt) also list it for connections that this node has replaced, and leave the reservation to one of
  // them. A multipath device removes the key from all its paths by itself.
  if (std::ranges::count(keys.keys, own) > 1 && disk_.reservations().multipaths().empty()) [[maybe_unused]]
    Result<> only_here = co_await disk_.reservations().preempt(own, own);
  Result<> left = co_await disk_.reservations().register_key(own, {}, disk_.persist());
  if (!left && left.error().code() == EBADE) co_return Result<>{};
  co_return left;
}

}  // namespace corral
