/// The seam between membership and whatever keeps a node's writes off the disk (reservation keys, a fence agent, an
/// operator).
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <vector>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/result.h"
#include "dlm/cluster/member.h"
#include "dlm/cluster/timing.h"

namespace corral::cluster {

/// How the nodes of a cluster are kept from writing; each node's key tells which way it goes by.
enum class FencingWay : std::uint8_t {
  reservations,  ///< persistent reservations
  life_locks,    ///< all nodes are processes of this host, on one image file
  host,          ///< the node's host is turned off by a program, or reset by its watchdog
  manual,        ///< an operator says that the node can write nothing more
};

/// The bits of a key that tell the way.
constexpr std::uint64_t kWayHighBit = std::uint64_t{1} << 63;
constexpr std::uint64_t kWayLowBit = 1 << 7;

constexpr FencingWay way_of_key(std::uint64_t key) {
  const bool high = (key & kWayHighBit) != 0;
  const bool low = (key & kWayLowBit) != 0;
  if (high) return low ? FencingWay::manual : FencingWay::life_locks;
  return low ? FencingWay::host : FencingWay::reservations;
}

/// What has a default need not be overridden by a way of fencing that keeps nothing at the disk.
class Fencer {
 public:
  virtual ~Fencer() = default;

  /// The key of a node's life: a function of cluster, node, incarnation and way. This process's own may be another one,
  /// where its host has one already: it is known when admit() has returned, and stands in the node's slot.
  virtual std::uint64_t key_of(Member member) const = 0;
  /// Whether that node, which says that it has this key, can be fenced from here.
  virtual bool reaches(Member member, std::uint64_t key) const { return key == key_of(member); }
  /// Lets this process write to the disk as that member, in place of any member it was before.
  virtual Task<Result<>> admit(Member) { co_return Result<>{}; }
  /// In place of admit(), for a process that continues an incarnation whose slot has this key. It never undoes a fence,
  /// and fails with EBADE if there was one.
  virtual Task<Result<>> resume(Member self, std::uint64_t /*key*/) { return admit(self); }
  /// Returns when no write of that life can land any more, verified; success also where its key was gone already,
  /// for a key is only removed by this. EBADE: this process has lost its own key, and has fenced no node. ENOKEY:
  /// the disk has lost all keys, which maintain() makes anew for members. EINPROGRESS: an operator, an agent or a
  /// watchdog has yet to act; the error says which. After any error but EBADE the caller may try again.
  /// `silence`: how long the life's heartbeat has stood still for certain; none where another node wrote over its
  /// slot.
  virtual Task<Result<>> fence(Member victim, std::optional<Duration> silence) = 0;
  /// Success if what fence() brought about is still so; not where the disk has lost it since. Errors as those of
  /// fence().
  virtual Task<Result<>> verify(Member) { co_return Result<>{}; }
  /// Called each heartbeat interval as long as other nodes can take this process for alive: it has just written its
  /// heartbeat and holds its lease, or has no slot that they could take over.
  virtual void keep_alive() {}
  /// Called after each scan, because the failure timeout may change.
  virtual void set_timing(const Timing& /*timing*/) {}
  /// How long after keep_alive() this host is reset, if it is.
  virtual std::optional<std::chrono::seconds> watchdog_timeout() const { return std::nullopt; }
  /// Called only right before keep_alive(). watchdog_timeout() shows whether it has worked.
  virtual void set_watchdog_timeout(std::chrono::seconds /*timeout*/) {}
  /// The nodes that use the disk, and how this process knows that it still may.
  struct Users {
    std::vector<std::uint64_t> members;  ///< keys of the view
    std::vector<std::uint64_t> others;   ///< those of all other slots in use
    /// False where other nodes may have fenced this life by now. Asked anew after every answer of the disk's.
    std::function<bool()> certain;
    Duration failure_timeout{};
  };
  /// To be called now and then while this process is a member: keeps the way of fencing in force although nodes come
  /// and go. EBADE as above.
  virtual Task<Result<>> maintain(Users) { co_return Result<>{}; }
  /// What the last maintain() found out about a node's key.
  enum class Sighting : std::uint8_t {
    registered,  ///< or this way of fencing keeps no keys on the disk
    missing,     ///< the disk is not reserved, so the node may be about to register again
    barred,      ///< the disk is reserved, and must refuse the node's writes
  };
  /// `on_all_disks` is false for a node that may not know of all disks under the volume yet.
  virtual Sighting sighting(std::uint64_t /*key*/, bool /*on_all_disks*/) const { return Sighting::registered; }
  /// Gives this process's key up, orderly. `last`: no other node has a slot, so that nothing needs to be kept in force.
  virtual Task<Result<>> leave([[maybe_unused]] bool last) { co_return Result<>{}; }
  /// The same where no other node has a slot, but a life that was fenced may still have writes on their way: what keeps
  /// them off the disk stays in force.
  virtual Task<Result<>> leave_in_force() { return leave(false); }
};

}  // namespace corral::cluster
