#include "base/disk/multipath/multipath_reservations.h"

#include <algorithm>
#include <utility>

namespace corral {

using namespace std::chrono_literals;

namespace {
constexpr Duration kQueryPatience = 500ms;
/// PREEMPT AND ABORT waits for the victim's commands, and a change with APTPL waits for stable storage.
constexpr Duration kChangePatience = 3s;
constexpr Duration kProofPause = 50ms;
/// The longest time that writes stay blocked for a proof. The node then ends its incarnation, and the next one has a
/// new key.
constexpr Duration kProofLimit = 30s;

bool any_path(const PathSet::Path&) {
  return true;
}

/// True if the command was never sent, or the disk rejected it without executing it.
bool was_not_executed(const Error& error) {
  return error.code() == ENODEV || error.code() == ENOLINK || error.code() == EAGAIN || error.code() == EUSERS;
}

bool is_confirmed(const PathSet::Path& path) {
  return path.registration == PathSet::Registration::confirmed;
}

PathSet::Command register_command(ReservationKey old_key, ReservationKey new_key, bool persist) {
  return [=](PathSet::Path& path) { return path.commands->register_key(old_key, new_key, persist); };
}

template <class T>
Task<Result<>> store_reply(Task<Result<T>> question, std::shared_ptr<T> reply) {
  CO_TRY(*reply, co_await question);
  co_return Result<>{};
}

Task<Result<>> ping_path(PathSet::Path& path) {
  CO_TRY_VOID(co_await path.commands->read_reservation());
  co_return Result<>{};
}
}  // namespace

MultipathReservations::MultipathReservations(Executor& executor, std::unique_ptr<PathHost> host, std::string name)
    : executor_(executor), host_(std::move(host)), turn_(executor), paths_(executor, *host_, std::move(name)) {}

template <class T>
Task<Result<T>> MultipathReservations::ask(Task<Result<T>> (Reservations::*question)()) {
  if (ended_) co_return std::unexpected(*ended_);
  const auto reply = std::make_shared<T>();
  CO_TRY_VOID(co_await paths_.on_any([=](Path& path) { return store_reply((*path.commands.*question)(), reply); },
                                     any_path, kQueryPatience));
  co_return *reply;
}

Task<Result<RegisteredKeys>> MultipathReservations::read_keys() {
  return ask(&Reservations::read_keys);
}

Task<Result<ReservationState>> MultipathReservations::read_reservation() {
  return ask(&Reservations::read_reservation);
}

Task<Result<ReservationCapabilities>> MultipathReservations::report_capabilities() {
  return ask(&Reservations::report_capabilities);
}

Task<Result<std::size_t>> MultipathReservations::count(ReservationKey key) {
  CO_TRY(const RegisteredKeys keys, co_await read_keys());
  co_return static_cast<std::size_t>(std::ranges::count(keys.keys, key));
}

/// Uses only confirmed paths while a registration is unproven. A fenced host could otherwise use that registration to
/// fence the other hosts.
Task<Result<>> MultipathReservations::change(PathSet::Command command) {
  if (ended_) co_return std::unexpected(*ended_);
  co_return co_await paths_.on_any(
      std::move(command), [this](const Path& path) { return !unproven_ || is_confirmed(path); }, kChangePatience);
}

Task<Result<>> MultipathReservations::reserve(ReservationKey own_key) {
  Result<> reserved = co_await change([=](Path& path) { return path.commands->reserve(own_key); });
  if (reserved || reserved.error().code() != EBADE) co_return reserved;
  // The reservation holder is a single nexus, which may be a failed path of this host.
  CO_TRY(const ReservationState state, co_await read_reservation());
  if (state.type == ReservationType::write_exclusive_registrants_only && state.holder == own_key) co_return Result<>{};
  co_return reserved;
}

/// Only the nexus that holds the reservation can release it. A nexus becomes the holder by preempting its own key
/// (SPC-4 5.13.11.4.3).
Task<Result<>> MultipathReservations::release(ReservationKey own_key) {
  const auto release_here = [=](Path& path) { return path.commands->release(own_key); };
  CO_TRY_VOID(paths_.outcome(co_await paths_.on_each(release_here, any_path, kChangePatience)));
  CO_TRY(const ReservationState state, co_await read_reservation());
  if (state.holder != own_key) co_return Result<>{};
  CO_TRY_VOID(co_await preempt(own_key, own_key));
  co_return co_await change(release_here);
}

Task<Result<>> MultipathReservations::clear(ReservationKey own_key) {
  return change([=](Path& path) { return path.commands->clear(own_key); });
}

Task<Result<>> MultipathReservations::preempt(ReservationKey own_key, ReservationKey victim) {
  return change([=](Path& path) { return path.commands->preempt(own_key, victim); });
}

Task<Result<>> MultipathReservations::preempt_and_abort(ReservationKey own_key, ReservationKey victim) {
  return change([=](Path& path) { return path.commands->preempt_and_abort(own_key, victim); });
}

Task<Result<>> MultipathReservations::reset_logical_unit() {
  return change([](Path& path) { return path.commands->reset_logical_unit(); });
}

/// Removes the former key from all nexuses. A failed path stays registered, so after its recovery the host could write
/// through it even though a fence has removed the host's current key.
Task<Result<>> MultipathReservations::remove_everywhere(ReservationKey own_key, ReservationKey former) {
  if (!former || former == own_key) co_return Result<>{};
  CO_TRY(const std::size_t left, co_await count(former));
  if (left == 0) co_return Result<>{};
  Result<> removed = co_await preempt(own_key, former);
  if (removed) co_return removed;
  CO_TRY(const std::size_t still, co_await count(former));
  co_return still == 0 ? Result<>{} : removed;
}

/// Registers the key of a tool that writes a few sectors. The tool must not replace the key of a node on this host.
Task<Result<>> MultipathReservations::register_visitor(ReservationKey key, bool persist) {
  const PathSet::Calls calls = co_await paths_.on_each(register_command({}, key, persist), any_path, kChangePatience);
  const auto conflict = std::ranges::find_if(calls, [](const auto& call) { return call->failed_with(EBADE); });
  if (conflict == calls.end()) co_return paths_.outcome(calls);
  co_await paths_.on_each(register_command(key, {}, persist), any_path, kChangePatience);
  co_return *(*conflict)->result;
}

Task<Result<>> MultipathReservations::register_key(ReservationKey old_key, ReservationKey new_key, bool persist) {
  const Mutex::Guard turn = co_await turn_.lock();
  if (ended_) co_return std::unexpected(*ended_);
  if (old_key == new_key) co_return co_await change(register_command(old_key, new_key, persist));
  if (!old_key) co_return co_await register_visitor(new_key, persist);
  CO_TRY_VOID(co_await use_key({}, persist));
  if (new_key) {
    const auto calls = co_await paths_.on_each(register_command(old_key, new_key, persist), any_path, kChangePatience);
    CO_TRY_VOID(paths_.outcome(calls));
    co_return co_await remove_everywhere(new_key, old_key);
  }
  // Only a PREEMPT under another key can unregister failed paths, so one path briefly switches to a temporary key.
  const ReservationKey passing(old_key.value ^ 0x100);
  CO_TRY_VOID(co_await change(register_command(old_key, passing, persist)));
  const Result<> removed = co_await remove_everywhere(passing, old_key);
  CO_TRY_VOID(
      paths_.outcome(co_await paths_.on_each(register_command(passing, {}, persist), any_path, kChangePatience)));
  co_return removed;
}

Task<Result<>> MultipathReservations::use_key(ReservationKey key, bool persist) {
  const Time limit = executor_.now() + kProofLimit;
  for (;;) {
    CO_TRY(const bool locked, host_->try_lock(key ? PathHost::Lock::shared : PathHost::Lock::none));
    if (locked) break;
    if (executor_.now() >= limit)
      co_return fail_device(EAGAIN, "{}: another mount of this host is still registering a path", paths_.name());
    co_await executor_.sleep_for(kProofPause);
  }
  key_ = key;
  persist_ = persist;
  ++epoch_;
  for (const auto& path : paths_.paths())
    path->registration = Registration::unknown;
  co_return Result<>{};
}

Task<Result<>> MultipathReservations::adopt(ReservationKey key, bool persist) {
  if (key == key_) co_return Result<>{};
  const Mutex::Guard turn = co_await turn_.lock();
  co_return co_await use_key(key, persist);
}

Task<Result<>> MultipathReservations::register_and_ignore(ReservationKey new_key, bool persist) {
  const Mutex::Guard turn = co_await turn_.lock();
  CO_TRY(const ReservationState before, co_await read_reservation());
  const ReservationKey former = key_;
  CO_TRY_VOID(co_await use_key(new_key, persist));
  CO_TRY_VOID(co_await register_first());
  CO_TRY_VOID(co_await register_missing());
  CO_TRY_VOID(co_await remove_everywhere(new_key, former));
  // A reservation holder leaves its key on all its paths when it unmounts. If the new key now holds the reservation,
  // the previous holder was this host, and its old key must be removed.
  CO_TRY(const ReservationState after, co_await read_reservation());
  if (after.holder == new_key) CO_TRY_VOID(co_await remove_everywhere(new_key, before.holder));
  co_return Result<>{};
}

/// The first registration of a key needs no proof, because no fence can have targeted that key yet.
Task<Result<>> MultipathReservations::register_first() {
  Result<> done = co_await survey(true);
  if (std::ranges::any_of(paths_.paths(), [](const auto& path) { return is_confirmed(*path); })) co_return Result<>{};
  for (const auto& path : missing()) {
    done = co_await add(path, 0);
    if (ended_) co_return done;
    unproven_ = false;
    if (!done) continue;
    path->registration = Registration::confirmed;
    // All paths of an NVMe host share one registration.
    static_cast<void>(co_await survey(false));
    co_return Result<>{};
  }
  if (done || done.error().code() == EBADE) co_return paths_.outcome({});
  co_return done;
}

/// A REGISTER that replaces the key with itself changes nothing, and gets a reservation conflict unless the nexus has
/// that key (SPC-4 5.13.7).
Task<Result<>> MultipathReservations::probe(Path& path, std::uint64_t epoch) {
  if (epoch != epoch_) co_return paths_.outcome({});
  if (!is_confirmed(path)) path.registration = Registration::unknown;
  Result<> known = co_await path.commands->register_key(key_, key_, persist_);
  if (epoch != epoch_) co_return known;
  if (known && !unproven_) path.registration = Registration::confirmed;
  if (!known && known.error().code() == EBADE) path.registration = Registration::missing;
  co_return known;
}

/// Probes the registration of each path. Unless `all` is set, confirmed paths are only pinged. A failed path is always
/// probed, because it may have reconnected as a new nexus.
Task<Result<>> MultipathReservations::survey(bool all) {
  const auto look = [this, all, epoch = epoch_](Path& path) {
    return all || !is_confirmed(path) || path.failure ? probe(path, epoch) : ping_path(path);
  };
  co_return paths_.outcome(co_await paths_.on_each(look, any_path, kQueryPatience));
}

std::vector<std::shared_ptr<PathSet::Path>> MultipathReservations::missing() const {
  std::vector<std::shared_ptr<Path>> found = paths_.paths();
  std::erase_if(found, [](const auto& path) { return path->failure || path->registration != Registration::missing; });
  return found;
}

std::unexpected<Error> MultipathReservations::key_removed() const {
  return fail_device(EBADE, "{}: this node's key {:016x} was removed from the disk", paths_.name(), key_.value);
}

Task<Result<>> MultipathReservations::keep(HostWrites& writes, bool refused) {
  const Mutex::Guard turn = co_await turn_.lock();
  if (ended_) writes.shut(*ended_);
  if (ended_) co_return std::unexpected(*ended_);
  if (!key_) co_return Result<>{};
  paths_.forget_unlisted();
  static_cast<void>(co_await survey(refused));
  if (missing().empty()) co_return Result<>{};
  CO_TRY(const std::size_t listed, co_await count(key_));
  if (listed == 0) co_return key_removed();
  co_await writes.hold();
  // The proof relies on the paths that count as registered.
  static_cast<void>(co_await survey(true));
  Result<> done = co_await register_missing();
  if (ended_)
    writes.shut(*ended_);
  else
    writes.release();
  co_return done;
}

/// Unless ended_ is set when this returns, every registration of the key is proven.
Task<Result<>> MultipathReservations::register_missing() {
  if (missing().empty()) co_return Result<>{};
  CO_TRY(const bool alone, co_await exclude_other_mounts());
  if (!alone) co_return Result<>{};
  Result<> done;
  for (const auto& path : missing()) {
    const Result<std::size_t> listed = co_await count(key_);
    if (!listed || *listed == 0) {
      done = listed ? key_removed() : std::unexpected(listed.error());
      break;
    }
    if (path->failure) continue;
    const Result<> added = co_await add(path, *listed);
    if (ended_) co_return added;
    if (!added && was_not_executed(added.error())) {
      unproven_ = false;
      if (added.error().code() == EUSERS) done = added;
      continue;
    }
    CO_TRY_VOID(co_await prove(1, added.has_value()));
    if (added) path->registration = Registration::confirmed;
  }
  CO_TRY_VOID(host_->try_lock(PathHost::Lock::shared));
  co_return done;
}

/// Takes the host's lock in exclusive mode. Other mounts on this host see the same paths, so they also block their
/// writes and release the lock. Returns true if this process holds the lock exclusively. Returns false if no path needs
/// registering any more, and the process then holds the lock shared again.
Task<Result<bool>> MultipathReservations::exclude_other_mounts() {
  CO_TRY(const bool alone, host_->try_lock(PathHost::Lock::exclusive));
  if (alone) co_return true;
  CO_TRY_VOID(host_->try_lock(PathHost::Lock::none));
  unproven_ = true;
  const Time limit = executor_.now() + kProofLimit;
  bool exclusive = false;
  for (;;) {
    co_await executor_.sleep_for(kProofPause);
    static_cast<void>(co_await survey(false));
    exclusive = !missing().empty();
    if (host_->try_lock(exclusive ? PathHost::Lock::exclusive : PathHost::Lock::shared).value_or(false)) break;
    if (const auto listed = co_await count(key_); listed && *listed == 0)
      CO_TRY_VOID(co_await give_up(key_removed().error()));
    if (executor_.now() >= limit)
      CO_TRY_VOID(co_await give_up(
          fail_device(ENODEV, "{}: a path cannot be registered, because another mount of this host on the disk hangs",
                      paths_.name())
              .error()));
  }
  // Another mount may have registered any path meanwhile, and have died before its proof.
  ++epoch_;
  for (const auto& path : paths_.paths())
    if (!is_confirmed(*path)) path->registration = Registration::unknown;
  static_cast<void>(co_await survey(false));
  const auto unknown = std::ranges::count(paths_.paths(), Registration::unknown, &Path::registration);
  CO_TRY_VOID(co_await prove(static_cast<std::size_t>(unknown), false));
  co_return exclusive;
}

/// Registers the path. Returns once the target can no longer execute the REGISTER, or sets ended_. A target terminates
/// the commands of a broken session before it accepts a new session (RFC 7143 6.3.5), so any later reply on the path
/// proves that the REGISTER is no longer in flight.
Task<Result<>> MultipathReservations::add(std::shared_ptr<Path> path, std::size_t listed_before) {
  unproven_ = true;
  ++epoch_;
  path->registration = Registration::unknown;
  Result<> added = co_await paths_.on_one(
      path, [key = key_, persist = persist_](Path& over) { return over.commands->register_and_ignore(key, persist); });
  if (added || added.error().code() != ECONNABORTED) co_return added;
  const Time limit = executor_.now() + kProofLimit;
  while (executor_.now() < limit) {
    if (const auto listed = co_await count(key_); listed && *listed > listed_before) co_return Result<>{};
    const auto same = [&path](const Path& other) { return &other == path.get(); };
    if (paths_.outcome(co_await paths_.on_each(ping_path, same, kQueryPatience))) co_return added;
    co_await executor_.sleep_for(kProofPause);
  }
  co_return co_await give_up(fail_device(ENODEV,
                                         "{}: path {} failed while it was being registered, and has not come back",
                                         paths_.name(), path->found.name)
                                 .error());
}

/// Proves that no fence preceded the new registrations. Up to `unproven` paths may have been registered since the last
/// proof, and `registered` means that they definitely were. If no confirmed path accepts a probe, READ KEYS decides: it
/// lists the key once for each registered nexus (SPC-4 6.15.2).
Task<Result<>> MultipathReservations::prove(std::size_t unproven, bool registered) {
  const Time limit = executor_.now() + kProofLimit;
  for (;;) {
    const PathSet::Calls probes =
        co_await paths_.on_each(register_command(key_, key_, persist_), is_confirmed, kQueryPatience);
    if (std::ranges::any_of(probes, &PathSet::Call::succeeded)) break;
    const Result<std::size_t> listed = co_await count(key_);
    if (listed && *listed > unproven) break;
    if (listed && (registered || *listed == 0)) co_return co_await give_up(key_removed().error());
    if (executor_.now() >= limit)
      co_return co_await give_up(
          fail_device(ENODEV, "{}: no path shows whether this node was fenced while it registered a new one",
                      paths_.name())
              .error());
    co_await executor_.sleep_for(kProofPause);
  }
  unproven_ = false;
  co_return Result<>{};
}

/// Unregisters the unconfirmed paths, and makes all later commands fail. A failed path may keep its registration, but
/// nothing is written through it: other nodes remove the key before they replay the journal, and this host's next mount
/// replaces the key.
Task<Result<>> MultipathReservations::give_up(Error why) {
  ended_ = why;
  co_await paths_.on_each(
      register_command(key_, {}, persist_), [](const Path& path) { return !is_confirmed(path); }, kChangePatience);
  co_return std::unexpected(std::move(why));
}

std::vector<PathReport> MultipathReservations::report() const {
  std::vector<PathReport> reports;
  for (const auto& path : paths_.paths())
    if (key_ && path->listed)
      reports.push_back({.device = paths_.name(),
                         .name = path->found.name,
                         .state = path->found.state,
                         .failure = path->failure ? path->failure->describe() : "",
                         .registered = is_confirmed(*path)});
  return reports;
}

Task<void> MultipathReservations::close() {
  const Mutex::Guard turn = co_await turn_.lock();
  key_ = {};
  ++epoch_;
  co_await paths_.close();
}

}  // namespace corral
