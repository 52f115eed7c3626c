/// Persistent reservations on a multipath device. Each path is a separate I_T nexus, and the kernel may send a write
/// down any path, so the host's key must be registered on every path. All other commands use any working path.
///
/// keep() registers paths that appear while the host is writing. REGISTER is unconditional, so it races with fencing: a
/// REGISTER that is delayed past a fence restores the removed key. keep() therefore follows this protocol:
///
///  1. The host drains its writes before the REGISTER, and blocks new ones until step 3 succeeds.
///  2. The host waits until the REGISTER is no longer in flight: the target has replied to it or to a later command on
///     the same path, or the key list has grown.
///  3. The host then checks that the key is still registered on another nexus. This check is called the proof. A fence
///     removes the key from all nexuses atomically, so no fence preceded the REGISTER, and a later fence removes the
///     new registration too.
///  4. If the proof fails, the host unregisters the path, and this object and the write gate fail permanently.
///
/// An NVMe host has one registration for all its paths. A new path is therefore already registered, and keep() adds
/// nothing.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/disk/multipath/path_set.h"
#include "base/disk/reservation.h"

namespace corral {

struct PathReport {
  std::string device;  ///< the multipath device
  std::string name;
  std::string state;    ///< as the kernel reports it
  std::string failure;  ///< empty if the disk replies on this path
  bool registered;

  bool healthy() const { return failure.empty() && registered; }
};

/// Controls all writes of this process, and those that the kernel issues on its behalf.
class HostWrites {
 public:
  virtual ~HostWrites() = default;
  /// Blocks new writes, and returns when the in-flight writes have drained.
  virtual Task<void> hold() = 0;
  virtual void release() = 0;
  /// Called instead of release(). All writes fail from now on.
  virtual void shut(Error why) = 0;
};

class MultipathReservations final : public Reservations {
 public:
  MultipathReservations(Executor& executor, std::unique_ptr<PathHost> host, std::string name);

  /// Probes the paths, and registers those that lack the key. `refused` means that a write got a reservation conflict,
  /// so registered paths are probed too. Fails with EBADE if the key is gone from the disk. Does nothing if this
  /// process has no key.
  Task<Result<>> keep(HostWrites& writes, bool refused);
  /// Returns the state of each path as of its last command. The result is empty if this process has no key.
  std::vector<PathReport> report() const;

  std::vector<MultipathReservations*> multipaths() override { return {this}; }
  Task<Result<>> adopt(ReservationKey key, bool persist) override;
  Task<void> close() override;

  /// Replacing or unregistering a key also removes the old key from failed paths.
  Task<Result<>> register_key(ReservationKey old_key, ReservationKey new_key, bool persist) override;
  /// Succeeds if at least one path is registered. keep() registers failed paths when they recover. The caller must have
  /// no write in flight.
  Task<Result<>> register_and_ignore(ReservationKey new_key, bool persist) override;
  Task<Result<>> reserve(ReservationKey own_key) override;
  Task<Result<>> release(ReservationKey own_key) override;
  Task<Result<>> clear(ReservationKey own_key) override;
  Task<Result<>> preempt(ReservationKey own_key, ReservationKey victim) override;
  Task<Result<>> preempt_and_abort(ReservationKey own_key, ReservationKey victim) override;
  Task<Result<RegisteredKeys>> read_keys() override;
  Task<Result<ReservationState>> read_reservation() override;
  Task<Result<ReservationCapabilities>> report_capabilities() override;
  Task<Result<>> reset_logical_unit() override;

 private:
  using Path = PathSet::Path;
  using Registration = PathSet::Registration;

  template <class T>
  Task<Result<T>> ask(Task<Result<T>> (Reservations::*question)());
  /// Sends a command that carries the host's key, so that the disk rejects it if the host is fenced.
  Task<Result<>> change(PathSet::Command command);
  Task<Result<std::size_t>> count(ReservationKey key);
  Task<Result<>> remove_everywhere(ReservationKey own_key, ReservationKey former);
  Task<Result<>> register_visitor(ReservationKey key, bool persist);

  Task<Result<>> use_key(ReservationKey key, bool persist);
  Task<Result<>> probe(Path& path, std::uint64_t epoch);
  Task<Result<>> survey(bool all);
  std::vector<std::shared_ptr<Path>> missing() const;
  Task<Result<>> register_first();
  Task<Result<>> register_missing();
  Task<Result<bool>> exclude_other_mounts();
  Task<Result<>> add(std::shared_ptr<Path> path, std::size_t listed_before);
  Task<Result<>> prove(std::size_t unproven, bool registered);
  Task<Result<>> give_up(Error why);
  std::unexpected<Error> key_removed() const;

  Executor& executor_;
  std::unique_ptr<PathHost> host_;
  ReservationKey key_{};  ///< the key under which this process writes, or 0
  bool persist_ = false;
  bool unproven_ = false;    ///< an unconfirmed path may have been registered after a fence
  std::uint64_t epoch_ = 0;  ///< the results of probes from an earlier epoch are ignored
  std::optional<Error> ended_;
  Mutex turn_;  ///< serialises changes of this host's registrations
  PathSet paths_;
};

}  // namespace corral
