/// The fencing of a volume's nodes, seen and changed from the disk alone, for an administrator's program: it finds the
/// nodes of registered keys in the cluster area, fences nodes, clears keys, and writes what an operator says into the
/// area's header. Where there are reservations it registers for as long as that takes.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/disk/device.h"
#include "base/disk/reservation.h"
#include "base/disk/shared_disks.h"
#include "base/log.h"
#include "base/random.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/area/observation.h"
#include "dlm/cluster/fencer.h"
#include "fence/reservation_fencer.h"

namespace corral {

struct FencingState;

class DiskFencing {
 public:
  enum class Way : std::uint8_t { none, reservations, life_locks, agent, manual, watchdog };

  /// The device outlives it. ENOENT where the volume has no cluster area.
  static Task<Result<DiskFencing>> open(Executor& executor, Device& device, WallTime now, Random& random, Logger log);
  /// The same, of an area whose place is known.
  static Task<Result<DiskFencing>> open_at(Executor& executor, cluster::ClusterArea area, WallTime now, Random& random,
                                           Logger log);

  Task<Result<FencingState>> read();
  /// Removes the node's key, and makes sure that nothing of it is under way, as a member would. ENOENT where no node
  /// has that name; EOPNOTSUPP where the disk has no reservations, with what to do instead.
  Task<Result<>> fence(std::string node);
  /// The life of the node with that name that is dead and not recovered, and that an operator's word may be
  /// about. ENOENT where no slot in use has that name; EBUSY where its heart beats; EALREADY where nothing of it
  /// is left to be fenced; EOPNOTSUPP where fencing needs no operator's word. Takes up to one and a half failure
  /// timeouts.
  Task<Result<cluster::ObservedNode>> find_dead(std::string node);
  /// Records that this life, as it stands, can write nothing more. EBUSY where its heart has beaten since it was found.
  Task<Result<>> acknowledge(cluster::ObservedNode dead);
  /// Which nodes are alive on the volume (cluster::Observer, which remembers what it saw).
  Task<Result<cluster::Observation>> look() { return observer_.look(); }
  /// Records that the node with that name is to be fenced if it is a member, and not to be let in. Nothing is waited
  /// for. ENOSPC where too many are expelled; success where it is already.
  Task<Result<>> expel(std::string node);
  /// Takes that back. ENOENT where it is not expelled.
  Task<Result<>> let_in(std::string node);
  /// Changes one setting in both copies of the header. Returns the generation of the first header that has it.
  Task<Result<std::uint64_t>> change_setting(std::string name, std::string value);
  /// Clears Header::device_changed_ms, and returns whether it was set.
  Task<Result<bool>> accept_device();
  /// Removes the keys of no slot in use, and gives them. The holder's stays while nodes use the volume, for they take
  /// the reservation over from it without a gap.
  Task<Result<std::vector<ReservationKey>>> clear_stale();

 private:
  /// The key under which this nexus is registered.
  struct Access {
    ReservationKey key;
    bool is_ours;  ///< else it is a node's of this host, which stays as it is
  };
  DiskFencing(Executor& executor, Device& device, cluster::ClusterArea area, cluster::Header header, Member self,
              Logger log);
  Task<Result<std::vector<cluster::Slot>>> occupied_slots();
  Task<Result<ReservationCapabilities>> capabilities();
  Task<Result<Access>> register_here(ReservationCapabilities can);
  SharedDisks* shared_disks();
  /// Gets a fencer that acts under `key`.
  using Work = std::function<Task<Result<>>(cluster::Fencer& fencer, std::uint64_t key)>;
  Task<Result<>> while_registered(ReservationCapabilities can, Work work);
  Task<Result<bool>> is_abandoned(std::size_t slots, std::size_t unregistered);
  Task<Result<>> forget_fenced_lives();
  Task<Result<>> store_header(cluster::Header header);
  Task<Result<>> write_header(cluster::Header header);
  Task<Result<>> leave(Access access, ReservationCapabilities can, bool last);

  Executor* executor_;
  Device* device_;
  cluster::ClusterArea area_;
  cluster::Observer observer_;
  cluster::Header header_;
  Member self_;
  Logger log_;
};

struct FencingState {
  struct Key {
    ReservationKey key;
    std::uint32_t paths = 0;          ///< nexuses registered under it
    std::optional<std::string> node;  ///< none: no slot in use has it
    enum class Use : std::uint8_t {
      volume,  ///< a node's, or stale
      other,   ///< that of another volume's node, on a disk that volumes share
      left     ///< that of a host none of whose mounts uses such a disk now
    };
    Use use = Use::volume;
    bool is_stale() const { return !node && use == Use::volume; }
  };
  DiskFencing::Way way = DiskFencing::Way::none;
  std::uint32_t generation = 0;
  ReservationState reservation;
  std::vector<Key> keys;                    ///< in order of their values
  std::vector<std::string> unregistered{};  ///< nodes whose slot is in use and whose key is not there: fenced
  std::string agent{};                      ///< the fence agent's name, where that is the way
};

}  // namespace corral
