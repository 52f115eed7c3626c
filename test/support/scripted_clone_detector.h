/// Nodes with scripted replies to clone detection queries.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "dlm/cluster/access/clone_detector.h"

namespace corral::test {

class ScriptedCloneDetector final : public cluster::CloneDetector {
 public:
  Task<cluster::SameDisk> ask(cluster::ClusterArea area, cluster::Slot node, NodeId about) override {
    asked.push_back({node.name, about});
    if (auto slot = std::exchange(written_meanwhile, {})) co_await area.write_slot(*std::move(slot));
    const auto found = answers.find(node.name);
    co_return found == answers.end() ? cluster::SameDisk::no_reply : found->second;
  }

  struct Question {
    std::string node;
    NodeId about;
  };
  std::map<std::string, cluster::SameDisk> answers;  ///< by node name; other nodes do not reply
  std::vector<Question> asked;
  std::optional<cluster::Slot> written_meanwhile;  ///< written to the disk during a query
};

}  // namespace corral::test
