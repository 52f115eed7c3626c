#include "fs/node/absent_nodes.h"

#include <algorithm>

namespace corral {

void AbsentNodes::add(cluster::AbsenceNote note) {
  const Time now = incarnation_.executor.now();
  std::erase_if(heard_, [now](const auto& entry) { return entry.second.until <= now; });
  if (heard_.size() < kNodesMax || heard_.contains(note.node))
    heard_[note.node] = {std::move(note.reason), now + 4 * cluster::kAbsenceNoteInterval};
}

void AbsentNodes::view_installed(const View& view) {
  for (const Member& member : view.members)
    heard_.erase(incarnation_.name_of(member));
}

std::map<std::string, std::string> AbsentNodes::list() const {
  std::map<std::string, std::string> nodes;
  if (!incarnation_.membership) return nodes;
  const cluster::MembershipCore& core = incarnation_.membership->core();
  for (std::uint32_t id = 0; id < kNodesMax; ++id) {
    const cluster::Slot* slot = core.monitor().slot(NodeId(id));
    if (slot != nullptr && std::ranges::count(core.node().record.absent, cluster::digest_of(slot->name)) != 0)
      nodes[slot->name];
  }
  for (const auto& [name, heard] : heard_)
    if (heard.until > incarnation_.executor.now()) nodes[name] = heard.reason;
  for (const Member& member : core.view().members)
    nodes.erase(incarnation_.name_of(member));
  return nodes;
}

}  // namespace corral
