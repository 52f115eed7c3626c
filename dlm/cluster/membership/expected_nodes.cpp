#include "dlm/cluster/membership/expected_nodes.h"

#include <algorithm>

namespace corral::cluster {

void ExpectedNodes::take(const ViewRecord& record) {
  count_ = record.expected_nodes;
  absent_ = record.absent;
}

std::size_t ExpectedNodes::count() const {
  const auto out = std::ranges::count_if(node_.view.members, [this](const Member& member) {
    return node_.incarnations.has_left(member) || node_.incarnations.is_expelled(member);
  });
  return std::max<std::size_t>(count_, node_.view.members.size()) - static_cast<std::size_t>(out) -
         expelled_absent(absent_, node_.incarnations.expelled());
}

bool ExpectedNodes::is_absent(NameDigest name) const {
  return std::ranges::find(absent_, name) != absent_.end();
}

ViewRecord ExpectedNodes::with_absent(ViewRecord record) const {
  const std::uint32_t members = record.expected_nodes;
  std::vector<NameDigest>& absent = record.absent = absent_;
  const auto named = static_cast<std::uint32_t>(node_.view.members.size() + absent_.size());
  std::uint32_t unnamed = count_ - std::min(count_, named);
  for (const Member& member : node_.view.members) {
    if (record.view.contains(member) || node_.incarnations.is_leaving(member) || node_.incarnations.has_left(member) ||
        node_.incarnations.is_expelled(member))
      continue;
    const std::optional<NameDigest> name = node_.name_of(member);
    if (name)
      absent.push_back(*name);
    else
      ++unnamed;
  }
  for (const Member& member : record.view.members) {
    const bool was_named = std::erase(absent, node_.name_of(member)) > 0;
    if (!was_named && !node_.view.contains(member) && unnamed > 0) --unnamed;
  }
  for (const std::string& name : node_.incarnations.expelled())
    std::erase(absent, digest_of(name));
  // There are never more nodes than journals, so the node that failed first must have been replaced.
  const std::uint32_t room = node_.options.journals - std::min(node_.options.journals, members);
  if (absent.size() > room) absent.erase(absent.begin(), absent.end() - room);
  unnamed = std::min(unnamed, room - static_cast<std::uint32_t>(absent.size()));
  record.expected_nodes = members + static_cast<std::uint32_t>(absent.size()) + unnamed;
  return record;
}

Votes ExpectedNodes::votes() const {
  return count_votes(node_.header.settings.quorum, static_cast<std::uint32_t>(node_.view.members.size()),
                     std::max(count_, static_cast<std::uint32_t>(node_.view.members.size())));
}

}  // namespace corral::cluster
