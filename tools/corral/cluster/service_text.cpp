#include "tools/corral/cluster/service_text.h"

#include <vector>

#include <fmt/ranges.h>
#include <nlohmann/json.hpp>

#include "base/quoted.h"
#include "fs/services/service.h"
#include "tools/corral/text_table.h"

namespace corral {

namespace {
using nlohmann::json;

std::string joined_field(const json& object, const char* name) {
  return fmt::format("{}", fmt::join(object.value(name, std::vector<std::string>()), ", "));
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
std::string describe_preference(const json& definition, const std::string& moved_to) {
  auto nodes = definition.value("prefer", std::vector<std::string>());
  if (!moved_to.empty()) {
    std::erase(nodes, moved_to);
    nodes.insert(nodes.begin(), moved_to + " (since the last move)");
  }
  return fmt::format("{}", fmt::join(nodes, ", "));
}

std::string describe_definition(const json& definition, const std::string& moved_to) {
  std::string text = detail_line("Command", definition.value("command", "")) +
                     detail_line("Unit", definition.value("unit", "")) +
                     detail_line("Addresses", joined_field(definition, "addresses")) +
                     detail_line("Interface", definition.value("interface", "")) +
                     detail_line("Prefer", describe_preference(definition, moved_to)) +
                     detail_line("Check", definition.value("check", ""));
  if (!definition.value("check", "").empty())
    text += detail_line("Check interval", fmt::format("{} s", definition.value("check_interval_s", 0U))) +
            detail_line("Check timeout",
                        fmt::format("{} s", definition.value("check_timeout_s", kDefaultCheckTimeout.count()))) +
            detail_line("Check failures", fmt::format("{}", definition.value("check_failures", 0U)));
  return text + detail_line("Start limit", fmt::format("{} s", definition.value("start_limit_s", 0U))) +
         detail_line("Stop limit", fmt::format("{} s", definition.value("stop_limit_s", 0U)));
}
}  // namespace

std::string describe_service_list(const json& report) {
  std::vector<std::vector<std::string>> rows{{"Service", "Node", "State", "Standby", "Here"}};
  for (const json& one : report.value("services", json::array()))
    rows.push_back({one.value("name", ""), or_dash(one.value("node", "")), one.value("state", ""),
                    or_dash(joined_field(one, "standby")), one.value("trouble", "")});
  std::string text = text_table(rows);
  for (const std::string& problem : report.value("problems", std::vector<std::string>()))
    text += fmt::format("Problem: {}\n", escaped(problem));
  return text;
}

std::string describe_service_details(const json& service) {
  const std::string node = service.value("node", "");
  std::string text = detail_line("Service", service.value("name", "")) +
                     detail_line("State", service.value("state", "") + (node.empty() ? "" : " on " + node)) +
                     detail_line("Standby", joined_field(service, "standby"));
  for (const json& one : service.value("nodes", json::array()))
    if (!one.value("ready", true))
      text += detail_line("Not ready", fmt::format("node {}: {}", one.value("name", ""), one.value("reason", "")));
  for (const std::string& problem : service.value("problems", std::vector<std::string>()))
    text += detail_line("Problem", problem);
  if (service.at("definition").is_null()) return text;
  return text + detail_line("Last failure", service.value("trouble", "")) +
         describe_definition(service.at("definition"), service.value("moved_to", ""));
}

}  // namespace corral
