#include "fs/services/placement.h"

#include <algorithm>
#include <tuple>

namespace corral {

Placement::Placement(const Service& service, std::uint64_t revision, const std::vector<ServiceNode>& nodes)
    : service_(service), revision_(revision), nodes_(nodes) {}

const ServiceReport& Placement::report_of(const ServiceNode& node) const {
  static const ServiceReport kNone;
  const auto found = node.report.services.find(service_.name);
  return found == node.report.services.end() ? kNone : found->second;
}

bool Placement::takes_part(const ServiceNode& node) const {
  return !node.is_lost && node.report.refusal.empty();
}

/// Lower is better.
std::size_t Placement::preference(const std::string& name) const {
  if (name == service_.move_to) return 0;
  return 1 + static_cast<std::size_t>(std::ranges::find(service_.prefer, name) - service_.prefer.begin());
}

const ServiceNode* Placement::holder() const {
  const ServiceNode* found = nullptr;
  for (const ServiceNode& node : nodes_)
    if (!report_of(node).state.empty() && (found == nullptr || found->is_lost)) found = &node;
  return found;
}

const ServiceNode* Placement::chosen() const {
  if (const ServiceNode* node = holder(); node != nullptr && !node->is_lost) return nullptr;
  const ServiceNode* best = nullptr;
  std::tuple<bool, bool, std::size_t> best_rank;
  for (const ServiceNode& node : nodes_) {
    // A node that has not read this revision yet is waited for, because it is about to.
    const ServiceReport report = report_of(node).revision == revision_ ? report_of(node) : ServiceReport();
    if (!takes_part(node) || !report.pause.empty()) continue;
    const std::tuple rank(!report.doubt.empty(), report.yields, preference(node.name));
    if (best != nullptr && rank >= best_rank) continue;
    best = &node;
    best_rank = rank;
  }
  return best;
}

std::string Placement::obstacle(const ServiceNode& node) const {
  if (node.is_lost) return "it is unreachable";
  if (!node.report.refusal.empty()) return node.report.refusal;
  const ServiceReport& report = report_of(node);
  if (report.revision != revision_) return "it has not read the definition yet";
  if (!report.doubt.empty() || report.pause.empty()) return report.doubt;
  return "it is backing off after a failure: " + report.pause;
}

std::vector<const ServiceNode*> Placement::standby() const {
  std::vector<const ServiceNode*> ready;
  for (const ServiceNode& node : nodes_)
    if (report_of(node).state.empty() && obstacle(node).empty()) ready.push_back(&node);
  std::ranges::sort(ready, {}, [this](const ServiceNode* node) { return std::pair(preference(node->name), node); });
  return ready;
}

bool Placement::all_have_read() const {
  return std::ranges::all_of(
      nodes_, [this](const ServiceNode& node) { return !takes_part(node) || report_of(node).revision == revision_; });
}

}  // namespace corral
