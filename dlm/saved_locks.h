/// What one process of a node leaves to the next of the lock manager's state, at an upgrade.
///
/// Only granted locks are saved. The next process starts with a lock recovery, in which the other nodes repeat their
/// requests as after any broken connection.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "dlm/range.h"
#include "dlm/types.h"

namespace corral {
void fields(auto& visit, Member& member) {
  visit(member.node, member.incarnation);
}
}  // namespace corral

namespace corral::dlm {

struct SavedLocks {
  /// A lock of this node, or one that this node has granted as the master.
  struct Granted {
    LockspaceId lockspace;
    std::string name;
    LockOwner owner;
    Mode mode = Mode::null;
    Member master;
    LockValue value;
  };
  /// The byte ranges of one file that this node's processes have locked.
  struct Ranges {
    LockspaceId lockspace;
    std::string name;
    std::vector<HeldRange> held;
  };
  ViewNumber view;
  std::uint64_t next_lock = 1;
  std::vector<Granted> locks;
  std::vector<Ranges> ranges;
};

void fields(auto& visit, HeldRange& held) {
  visit(held.owner.node, held.owner.kind, held.owner.id, held.process, held.mode, held.range.first, held.range.last);
}
void fields(auto& visit, LockValue& value) {
  visit(value.sequence, value.valid);
  if (value.sequence != 0) visit(value.bytes);
}
void fields(auto& visit, SavedLocks::Granted& lock) {
  visit(lock.lockspace, lock.name, lock.owner.node, lock.owner.lock, lock.mode, lock.master, lock.value);
}
void fields(auto& visit, SavedLocks::Ranges& ranges) {
  visit(ranges.lockspace, ranges.name, ranges.held);
}
void fields(auto& visit, SavedLocks& saved) {
  visit(saved.view, saved.next_lock, saved.locks, saved.ranges);
}

}  // namespace corral::dlm
