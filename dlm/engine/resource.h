/// The engine's shared data structures: a resource with its known locks, and a family of resources with one master.
#pragma once

#include <memory>
#include <optional>
#include <set>

#include <boost/intrusive/list.hpp>

#include "base/clock.h"
#include "dlm/cluster/member.h"
#include "dlm/lock_queue.h"
#include "dlm/types.h"

namespace corral::dlm {

struct Family;
struct Resource;

struct InOperations;
using OperationHook = boost::intrusive::list_base_hook<boost::intrusive::tag<InOperations>>;

/// The owner's record of a lock. The master's record is a QueuedLock.
struct OwnLock : boost::intrusive::list_base_hook<>, OperationHook {
  enum class Operation : std::uint8_t { none, request, convert, unlock };
  enum class Progress : std::uint8_t { unsent, backlogged, sent, queued };

  /// The outstanding operation on the lock.
  struct Pending {
    Operation operation = Operation::none;
    Progress progress = Progress::unsent;
    Mode mode = Mode::null;
    LockFlags flags;
    bool value_written = false;
    bool ever_sent = false;  ///< a master may have acted on it
    bool cancel = false;
    Member sent_to;           ///< once queued, this is the master that has it
    std::uint64_t order = 0;  ///< among all operations of this node
    Time since{};
  };

  LockId id;
  Resource* resource = nullptr;
  std::optional<Mode> granted;
  Pending pending;
  LockValue value;
  /// An unlock was sent. The master may have executed it, and given up the mastership since.
  bool leaving() const { return pending.operation == Operation::unlock && pending.ever_sent; }
};

struct InOrder;
struct InUnused;
struct InFamily;
struct InContended;
struct InBlocked;
/// For the lists that let a recovery find its work without visiting every lock. An entry leaves when it is destroyed.
template <typename Tag>
using WorkHook = boost::intrusive::list_base_hook<boost::intrusive::tag<Tag>,
                                                  boost::intrusive::link_mode<boost::intrusive::auto_unlink>>;
template <typename Entry, typename Tag>
using WorkList = boost::intrusive::list<Entry, boost::intrusive::base_hook<WorkHook<Tag>>,
                                        boost::intrusive::constant_time_size<false>>;

struct Resource : boost::intrusive::list_base_hook<boost::intrusive::tag<InOrder>>,
                  boost::intrusive::list_base_hook<boost::intrusive::tag<InUnused>>,
                  boost::intrusive::list_base_hook<boost::intrusive::tag<InFamily>>,
                  WorkHook<InContended>,
                  WorkHook<InBlocked> {
  ResourceName name;
  Family* family = nullptr;
  std::unique_ptr<LockQueue> queue;  ///< set if and only if this node masters the family
  boost::intrusive::list<OwnLock> owned;
  bool value_certain = false;  ///< for a lost family: a reported mode excluded all other writers
  bool is_unused() const { return boost::intrusive::list_base_hook<boost::intrusive::tag<InUnused>>::is_linked(); }
  bool holds_granted() const;
};

template <typename Tag>
using ResourcesBy =
    boost::intrusive::list<Resource,
                           boost::intrusive::base_hook<boost::intrusive::list_base_hook<boost::intrusive::tag<Tag>>>>;

/// A family exists as long as one of its resources does.
struct Family : WorkHook<InOrder> {
  std::optional<Member> master;     ///< a hint, but certain if this node holds locks
  ResourcesBy<InFamily> resources;  ///< those known here
  /// A master lookup is in flight through the directory, and the other requests wait for it.
  bool asking = false;
  bool lost = false;  ///< this node has locks whose master died, and recovery is incomplete
  /// For a local master: other nodes may rely on this mastership. False during the recovery that elected this node.
  bool agreed = false;
  /// For a local master: the dead nodes that may have held locks unknown to this node.
  std::set<NodeId> doubted;
  bool holds_granted() const;
  /// True if the master, wherever it is, has locks of this node.
  bool holds_certainly() const;
};

}  // namespace corral::dlm
