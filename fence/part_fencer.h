/// Fences a partition or logical volume through the reservations of its underlying disks.
///
/// - A member is registered on every underlying disk.
/// - An incarnation is fenced when its key is gone from every disk and it has no command in flight. Only then is its
///   journal replayed.
/// - All hosts process the disks one at a time, in the same order. In a fence race, the winner on the first disk
///   therefore wins on all.
/// - An incarnation whose key is missing from any disk has been fenced, and ends itself.
/// - A node that cannot reach one of the disks for some time ends its incarnation, and the others continue. Each node
///   judges only its own access, so no two nodes can disagree.
#pragma once

#include <map>
#include <memory>
#include <vector>

#include "base/async/sync.h"
#include "fence/fencing.h"
#include "fence/joined_disk.h"

namespace corral {

class PartFencer final : public cluster::Fencer {
 public:
  /// The disks and `writes` must outlive this object. `area` is the volume's cluster area, whose slots hold the other
  /// nodes' keys.
  PartFencer(Executor& executor, SharedDisks& disks, cluster::ClusterArea area, WriteGate* writes,
             cluster::Uuid cluster, Logger log);

  /// Checks that the disks support fencing (EOPNOTSUPP), and that this host's mounts use the same key on all of them
  /// (EBUSY).
  Task<Result<>> check();

  std::uint64_t key_of(Member member) const override;
  bool reaches(Member, std::uint64_t key) const override {
    return cluster::way_of_key(key) == FencingWay::reservations;
  }
  Task<Result<>> admit(Member self) override;
  Task<Result<>> resume(Member self, std::uint64_t key) override;
  /// Only registers, and takes no reservation.
  Task<Result<>> join(Member self);
  Task<Result<>> fence(Member victim, std::optional<Duration> silence) override;
  Task<Result<>> verify(Member victim) override;
  Task<Result<>> maintain(Users users) override;
  Sighting sighting(std::uint64_t key, bool on_all_disks) const override;
  Task<Result<>> leave(bool last) override;

  /// Removes the keys of departed hosts and of other software. Also releases the reservations if no node of any cluster
  /// is registered. Must not be called by a node.
  Task<Result<std::vector<ReservationKey>>> clear_stale(Member self);

 private:
  struct Disk {
    JoinedDisk joined;
    Time reached;             ///< when it last responded
    bool came_later = false;  ///< the volume was extended onto it after this node had joined
  };
  using Entered = std::vector<std::unique_ptr<JoinedDisk::Entered>>;

  /// Finds the disks. Disks that the volume no longer uses stay in the list, because other hosts may have a stale
  /// table.
  Task<Result<>> look();
  Task<Result<>> add(SharedDisk& disk);
  /// Takes the mutex of all disks, or of none.
  Task<Result<Entered>> enter();
  Task<Result<ReservationKey>> key_of_host(std::vector<bool>& registered);
  Task<Result<ReservationKey>> key_of_incarnation(Member incarnation);
  Task<Result<ReservationKey>> key_of_program(cluster::Slot slot);
  Result<> judge(Disk& disk, Result<> done, const Users& users) const;

  Executor& executor_;
  SharedDisks& found_;
  cluster::ClusterArea area_;
  WriteGate* writes_;
  cluster::Uuid cluster_;
  Logger log_;
  std::vector<std::unique_ptr<Disk>> disks_;  ///< sorted by identity
  Member self_{};
  ReservationKey own_{};
  std::map<Member, ReservationKey> incarnation_keys_;  ///< cached keys, because slots get overwritten
  Mutex turn_;                                         ///< serialises this node's read-then-act sequences
};

}  // namespace corral
