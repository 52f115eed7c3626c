#include "fence/agent_time.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <optional>
#include <string>

#include "base/parse_number.h"
#include "dlm/cluster/area/settings.h"

namespace corral {

namespace {
/// The time allowed beyond the agent's own timeouts.
constexpr Duration kOwnTime = std::chrono::seconds(60);
constexpr std::uint64_t kLongestSeconds = 3600;
/// In the order in which an agent spends them (fence-agents, lib/fencing.py.py).
constexpr std::array<std::string_view, 5> kTimes{"delay", "login_timeout", "shell_timeout", "power_timeout",
                                                 "power_wait"};

std::optional<std::uint64_t> given(std::string_view options, std::string_view name) {
  std::optional<std::uint64_t> value;
  for (const std::string_view option : cluster::agent_options(options))
    if (option.starts_with(name) && option.substr(name.size()).starts_with('='))
      value = parse_number(option.substr(name.size() + 1));
  return value;
}

/// Parses <parameter name="power_timeout" ...> ... <content type="second" default="20" /> ... </parameter>.
std::optional<std::uint64_t> described(std::string_view metadata, std::string_view name) {
  constexpr std::string_view kDefault = "default=\"";
  const std::size_t begin = metadata.find("name=\"" + std::string(name) + '"');
  if (begin == std::string_view::npos) return std::nullopt;
  std::string_view parameter = metadata.substr(begin);
  parameter = parameter.substr(0, parameter.find("</parameter>"));
  const std::size_t at = parameter.find(kDefault);
  if (at == std::string_view::npos) return std::nullopt;
  parameter.remove_prefix(at + kDefault.size());
  return parse_number(parameter.substr(0, parameter.find('"')));
}
}  // namespace

Duration agent_time(std::string_view options, std::string_view metadata) {
  Duration time = kOwnTime;
  for (const std::string_view name : kTimes) {
    const std::uint64_t seconds = given(options, name).value_or(described(metadata, name).value_or(0));
    time += std::chrono::seconds(std::min(seconds, kLongestSeconds));
  }
  return time;
}

}  // namespace corral
