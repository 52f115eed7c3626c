#include "fs/node/node_incarnation.h"

#include <utility>

namespace corral {

NodeIncarnation::NodeIncarnation(Executor& its_executor, LogSink& its_log, std::string its_name)
    : executor(its_executor), name(std::move(its_name)), log(its_log, "node " + name + ": "), changed(its_executor) {}

std::string NodeIncarnation::name_of(Member member) const {
  if (member == self) return name;
  const cluster::Slot* slot = membership ? membership->core().monitor().slot(member.node) : nullptr;
  return slot != nullptr && slot->member() == member ? slot->name : member.describe();
}

std::string NodeIncarnation::describe(Member member) const {
  return membership ? membership->core().monitor().describe(member) : member.describe();
}

bool NodeIncarnation::is_waiting_too_long() const {
  return membership && missing_since && executor.now() - *missing_since >= membership->core().timing().failure_timeout;
}

}  // namespace corral
