#include "tools/corral/cluster/service_text.h"

#include <vector>

#include <fmt/ranges.h>

#include "base/quoted.h"
#include "tools/corral/text_table.h"

namespace corral {

namespace {

std::string comma_separated(const std::vector<std::string>& list) {
  return fmt::format("{}", fmt::join(list, ", "));
}

std::string or_dash(const std::string& text) {
  return text.empty() ? "-" : text;
}

/// Nothing for an empty value. A script continues on further lines.
std::string detail_line(std::string_view name, std::string_view value) {
  std::string text;
  for (std::string label = fmt::format("{}:", name); !value.empty(); label.clear()) {
    const std::size_t end = std::min(value.find('\n'), value.size());
    text += fmt::format("{:<16}{}\n", label, escaped(value.substr(0, end)));
    value.remove_prefix(std::min(end + 1, value.size()));
  }
  return text;
}

/// The target of the last move outranks the definition's list, as in Placement::preference().
std::string describe_preference(const Service& service) {
  std::vector<std::string> nodes = service.prefer;
  if (!service.move_to.empty()) {
    std::erase(nodes, service.move_to);
    nodes.insert(nodes.begin(), service.move_to + " (since the last move)");
  }
  return comma_separated(nodes);
}

std::string describe_definition(const Service& service) {
  std::string text = detail_line("Command", service.command) + detail_line("Unit", service.unit) +
                     detail_line("Addresses", comma_separated(service.addresses)) +
                     detail_line("Interface", service.interface) + detail_line("Prefer", describe_preference(service)) +
                     detail_line("Check", service.check);
  if (!service.check.empty())
    text += detail_line("Check interval", fmt::format("{} s", service.check_interval.count())) +
            detail_line("Check timeout", fmt::format("{} s", service.check_timeout.count())) +
            detail_line("Check failures", fmt::format("{}", service.check_failures));
  return text + detail_line("Start limit", fmt::format("{} s", service.start_limit.count())) +
         detail_line("Stop limit", fmt::format("{} s", service.stop_limit.count()));
}
}  // namespace

std::string describe_service_list(const reports::ServiceList& report) {
  std::vector<std::vector<std::string>> rows{{"Service", "Node", "State", "Standby", "Here"}};
  for (const reports::ServiceStatus& one : report.services)
    rows.push_back({one.name, or_dash(one.shared.node), one.shared.state, or_dash(comma_separated(one.shared.standby)),
                    one.trouble});
  std::string text = text_table(rows);
  for (const std::string& problem : report.problems)
    text += fmt::format("Problem: {}\n", escaped(problem));
  return text;
}

std::string describe_service_details(const reports::ServiceStatus& service, const Service* definition) {
  const reports::ServiceState& state = service.shared;
  std::string text = detail_line("Service", service.name) +
                     detail_line("State", state.state + (state.node.empty() ? "" : " on " + state.node)) +
                     detail_line("Standby", comma_separated(state.standby));
  for (const reports::Readiness& one : state.nodes)
    if (!one.ready) text += detail_line("Not ready", fmt::format("node {}: {}", one.name, one.reason));
  for (const std::string& problem : state.problems)
    text += detail_line("Problem", problem);
  if (definition == nullptr) return text;
  return text + detail_line("Last failure", service.trouble) + describe_definition(*definition);
}

}  // namespace corral
