/// What the parts of the engine share: a resource with the locks on it that this node knows, and the family of
/// resources that has one master.
#pragma once

#include <memory>
#include <optional>
#include <set>

#include <boost/intrusive/list.hpp>

#include "base/clock.h"
#include "cluster/member.h"
#include "dlm/lock_queue.h"
#include "dlm/types.h"

namespace corral::dlm {

struct Family;
struct Resource;

/// A lock of this node's own, as this node knows it. There is another record of it at its master: a QueuedLock.
struct OwnLock : boost::intrusive::list_base_hook<> {
  enum class Operation : std::uint8_t { none, request, convert, unlock };
  enum class Progress : std::uint8_t { unsent, backlogged, sent, queued };

  /// What the node's user asked for last, until it is answered.
  struct Pending {
    Operation operation = Operation::none;
    Progress progress = Progress::unsent;
    Mode mode = Mode::null;
    LockFlags flags;
    bool value_written = false;
    bool ever_sent = false;  ///< a master may have acted on it
    bool cancel = false;
    Member sent_to;           ///< and, once queued, the master that has it
    std::uint64_t order = 0;  ///< among all operations of this node
    Time since{};
  };

  LockId id;
  Resource* resource = nullptr;
  std::optional<Mode> granted;
  Pending pending;
  LockValue value;
  /// An unlock was sent: the master may have done it, and not be the master any more.
  bool leaving() const { return pending.operation == Operation::unlock && pending.ever_sent; }
};

struct InOrder;
struct InUnused;
struct InFamily;
struct Resource : boost::intrusive::list_base_hook<boost::intrusive::tag<InOrder>>,
                  boost::intrusive::list_base_hook<boost::intrusive::tag<InUnused>>,
                  boost::intrusive::list_base_hook<boost::intrusive::tag<InFamily>> {
  ResourceName name;
  Family* family = nullptr;
  std::unique_ptr<LockQueue> queue;  ///< exactly if this node masters the family
  boost::intrusive::list<OwnLock> owned;
  bool value_certain = false;  ///< of a lost family: a mode was reported that kept all others from writing it
  bool is_unused() const { return boost::intrusive::list_base_hook<boost::intrusive::tag<InUnused>>::is_linked(); }
  bool holds_granted() const;
};

template <typename Tag>
using ResourcesBy =
    boost::intrusive::list<Resource,
                           boost::intrusive::base_hook<boost::intrusive::list_base_hook<boost::intrusive::tag<Tag>>>>;

/// There for as long as one of its resources is.
struct Family {
  std::optional<Member> master;     ///< as far as known; certainly the one where this node has locks
  ResourcesBy<InFamily> resources;  ///< those known here
  /// One question for the master is on its way through the directory; the other requests wait for its answer.
  bool asking = false;
  bool lost = false;  ///< this node has locks but the master died, and the recovery from that is not complete
  /// Mastered here: others may rely on that. Not yet in the middle of a recovery that found this node.
  bool agreed = false;
  /// Mastered here: the dead nodes that may have had locks of which this node does not know.
  std::set<NodeId> doubted;
  bool holds_granted() const;
  /// The master, whichever node that is, has locks of this one.
  bool holds_certainly() const;
};

}  // namespace corral::dlm
