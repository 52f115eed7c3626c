/// Persistent reservations of a multipath device. Each path is an I_T nexus of its own, and the kernel sends writes
/// over any of them, so the host's key must be registered on every path. All other commands take any path that works.
///
/// A path that appears while the host writes is registered by keep(). REGISTER is unconditional: if it is delayed past
/// a fence, it brings the removed key back. keep() therefore follows this rule:
///
///  1. No write of the host is in flight from before the REGISTER until the proof.
///  2. The REGISTER has ended for certain: its path has replied to it or to a later command, or the key list has grown.
///  3. Proof: after that, the key is still registered on another nexus. A fence removes the key from all nexuses at
///     once, so no fence came before the REGISTER, and a later one removes the new registration too.
///  4. Without the proof the registration is taken back, and this object and the write gate fail for good.
///
/// An NVMe host has one registration for all its paths. They are then found registered, and nothing is added.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "disk/multipath/path_set.h"
#include "disk/reservation.h"

namespace corral {

struct PathReport {
  std::string device;  ///< the multipath device
  std::string name;
  std::string state;    ///< the kernel's
  std::string failure;  ///< empty: the disk replies over this path
  bool registered;

  bool healthy() const { return failure.empty() && registered; }
};

/// All writes of this process, and those that the kernel makes on its behalf.
class HostWrites {
 public:
  virtual ~HostWrites() = default;
  /// Returns when none is in flight and none can start.
  virtual Task<void> hold() = 0;
  virtual void release() = 0;
  /// In place of release(): they fail from now on.
  virtual void shut(Error why) = 0;
};

class MultipathReservations final : public Reservations {
 public:
  MultipathReservations(Executor& executor, std::unique_ptr<PathHost> host, std::string name);

  /// Probes the paths, and registers those that lack the key. `refused`: a write has met a reservation conflict, so
  /// paths that were registered are probed too. EBADE: the disk does not have the key. Does nothing without a key.
  Task<Result<>> keep(HostWrites& writes, bool refused);
  /// As of the last command. Empty without a key.
  std::vector<PathReport> report() const;

  std::vector<MultipathReservations*> multipaths() override { return {this}; }
  Task<Result<>> adopt(ReservationKey key, bool persist) override;
  Task<void> close() override;

  /// Where a key is changed or given up, it is also removed from the paths that are down.
  Task<Result<>> register_key(ReservationKey old_key, ReservationKey new_key, bool persist) override;
  /// Succeeds with one registered path; keep() sees to those that are down. The caller has no write in flight.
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
  /// A command that names the host's key, so that the disk refuses it from a fenced host.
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
  ReservationKey key_{};  ///< under which this process writes; 0: none
  bool persist_ = false;
  bool unproven_ = false;    ///< a path that is not confirmed may have been registered after a fence
  std::uint64_t epoch_ = 0;  ///< probes that were sent in an earlier epoch say nothing
  std::optional<Error> ended_;
  Mutex turn_;  ///< for whatever changes this host's registrations
  PathSet paths_;
};

}  // namespace corral
