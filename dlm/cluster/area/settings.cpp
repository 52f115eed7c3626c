#include "dlm/cluster/area/settings.h"

#include <algorithm>
#include <array>
#include <cctype>
#include <limits>
#include <optional>

#include "base/parse_number.h"
#include "base/parse_quantity.h"

namespace corral::cluster {

namespace {

constexpr std::string_view kLastManStanding = "last-man-standing";
constexpr std::string_view kMajority = "majority";
constexpr std::string_view kScsiPr = "scsi-pr";
constexpr std::string_view kManual = "manual";
constexpr std::string_view kWatchdog = "watchdog";
constexpr std::string_view kAgent = "agent:";

Result<std::uint32_t> parse_milliseconds(std::string_view name, std::string_view text) {
  const auto time = parse_duration(text);
  if (!time || time->count() > std::numeric_limits<std::uint32_t>::max())
    return fail(EINVAL, "{} '{}': must be a time such as 5s or 1500ms", name, text);
  return static_cast<std::uint32_t>(time->count());
}

std::string describe_milliseconds(std::uint32_t ms) {
  return ms % 1000 == 0 ? fmt::format("{}s", ms / 1000) : fmt::format("{}ms", ms);
}

std::string describe_fence(const Settings& settings) {
  switch (settings.fence) {
    case FencePolicy::scsi_pr:
      break;
    case FencePolicy::agent:
      return std::string(kAgent) + settings.fence_agent;
    case FencePolicy::manual:
      return std::string(kManual);
    case FencePolicy::watchdog:
      return std::string(kWatchdog);
  }
  return std::string(kScsiPr);
}

Result<> set_fence(Settings& settings, std::string_view value) {
  settings.fence_agent.clear();
  if (value == kScsiPr) {
    settings.fence = FencePolicy::scsi_pr;
  } else if (value == kManual) {
    settings.fence = FencePolicy::manual;
  } else if (value == kWatchdog) {
    settings.fence = FencePolicy::watchdog;
  } else if (value.starts_with(kAgent)) {
    settings.fence = FencePolicy::agent;
    settings.fence_agent = value.substr(kAgent.size());
    if (!is_valid_agent_name(settings.fence_agent))
      return fail(
          EINVAL,
          "fence '{}': a fence agent is the name of a program in a system directory, such as agent:fence_ipmilan",
          value);
  } else {
    return fail(EINVAL, "fence '{}': must be {}, {}, {} or {}NAME", value, kScsiPr, kWatchdog, kManual, kAgent);
  }
  return {};
}

/// Fence agents have many names for credentials: passwd, snmp_priv_passwd, secret_key, token, community and others.
bool names_credential(std::string_view key) {
  constexpr std::array kCredentials{"passw", "passphrase", "secret", "token", "apikey", "api_key", "community"};
  constexpr std::array kIndirect{"script", "file", "path"};
  std::string name(key);
  for (char& c : name)
    c = c == '-' ? '_' : static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
  return std::ranges::any_of(kCredentials, [&](const char* word) { return name.contains(word); }) &&
         std::ranges::none_of(kIndirect, [&](const char* word) { return name.ends_with(word); });
}

/// The key of a credential in the option, also where options were joined by commas or semicolons by mistake.
std::optional<std::string_view> find_credential(std::string_view option) {
  while (!option.empty()) {
    const std::string_view part = option.substr(0, option.find_first_of(",;"));
    const std::string_view key = part.substr(0, part.find('='));
    if (key != part && names_credential(key)) return key;
    option.remove_prefix(std::min(part.size() + 1, option.size()));
  }
  return std::nullopt;
}

/// Refuses options that would turn off another host than the one that is meant, and passwords: every program that reads
/// the volume could read them.
Result<> check_agent_option(std::string_view option) {
  const std::size_t equals = option.find('=');
  const std::string_view key = option.substr(0, equals);
  // First, because the other messages repeat the value.
  if (const auto credential = find_credential(option))
    return fail(EINVAL,
                "fence-agent-options: '{}' would be stored in clear text on the volume: use password_script=PROGRAM, "
                "which prints the password",
                *credential);
  if (equals == std::string_view::npos || key.empty())
    return fail(EINVAL, "fence-agent-options: '{}': must be key=value", option);
  if (key == "action") return fail(EINVAL, "fence-agent-options: 'action' is set by Corral and must not be given");
  if (std::ranges::find(kNodeOptions, key) != kNodeOptions.end() && !option.contains(kNodePlaceholder))
    return fail(EINVAL, "fence-agent-options: '{}': must contain {}, or fencing any node would power off the same host",
                option, kNodePlaceholder);
  return {};
}

/// Options may be separated by commas or blanks.
std::string expand_profiles(std::string_view value) {
  std::string words(value);
  std::ranges::replace(words, ',', ' ');
  std::string options;
  for (const std::string_view word : agent_options(words)) {
    const auto* const profile = std::ranges::find(kProfiles, word, &Profile::name);
    if (!options.empty()) options += ',';
    options += profile != kProfiles.end() ? profile->mount_options : word;
  }
  return options == "none" || options == "defaults" ? "" : options;
}

}  // namespace

bool can_change_online(std::string_view name) {
  return name == "failure-timeout" || name == "mount-options" || name.starts_with("health-");
}

std::vector<std::string_view> agent_options(std::string_view options) {
  std::vector<std::string_view> words;
  for (;;) {
    options.remove_prefix(std::min(options.find_first_not_of(' '), options.size()));
    if (options.empty()) return words;
    const std::size_t end = std::min(options.find(' '), options.size());
    words.push_back(options.substr(0, end));
    options.remove_prefix(end);
  }
}

std::vector<std::pair<std::string, std::string>> describe_settings(const Settings& settings) {
  const bool majority = settings.quorum == QuorumPolicy::majority;
  return {{"failure-timeout", describe_milliseconds(settings.failure_timeout_ms)},
          {"quorum", std::string(majority ? kMajority : kLastManStanding)},
          {"port", fmt::format("{}", settings.port)},
          {"fence", describe_fence(settings)},
          {"fence-agent-options", settings.fence_agent_options},
          {"health-program", settings.health.program},
          {"health-interval", fmt::format("{}s", settings.health.interval_s)},
          {"health-failures", fmt::format("{}", settings.health.failures)},
          {"mount-options", settings.mount_options}};
}

Result<Settings> with_setting(Settings settings, std::string_view name, std::string_view value) {
  if (name == "failure-timeout") {
    TRY(settings.failure_timeout_ms, parse_milliseconds(name, value));
  } else if (name == "quorum") {
    if (value != kLastManStanding && value != kMajority)
      return fail(EINVAL, "quorum '{}': must be {} or {}", value, kLastManStanding, kMajority);
    settings.quorum = value == kMajority ? QuorumPolicy::majority : QuorumPolicy::last_man_standing;
  } else if (name == "port") {
    const auto port = parse_number<std::uint16_t>(value);
    if (!port || *port == 0) return fail(EINVAL, "port '{}': must be 1 to 65535", value);
    settings.port = *port;
  } else if (name == "fence") {
    TRY_VOID(set_fence(settings, value));
  } else if (name == "fence-agent-options") {
    for (const std::string_view option : agent_options(value))
      TRY_VOID(check_agent_option(option));
    settings.fence_agent_options = value;
  } else if (name == "mount-options") {
    settings.mount_options = expand_profiles(value);
  } else if (name == "health-program") {
    settings.health.program = value == "none" ? "" : value;
  } else if (name == "health-interval") {
    const std::uint64_t seconds = parse_whole_seconds(value).value_or(0);
    if (seconds == 0 || seconds > 65535) return fail(EINVAL, "{} '{}': must be 1s to 65535s", name, value);
    settings.health.interval_s = static_cast<std::uint16_t>(seconds);
  } else if (name == "health-failures") {
    const auto failures = parse_number<std::uint8_t>(value);
    if (!failures || *failures == 0) return fail(EINVAL, "{} '{}': must be 1 to 255", name, value);
    settings.health.failures = *failures;
  } else {
    return fail(EINVAL,
                "unknown setting '{}': the settings are failure-timeout, quorum, port, fence, fence-agent-options, "
                "health-program, health-interval, health-failures and mount-options",
                name);
  }
  TRY_VOID(check_settings(settings));
  return settings;
}

}  // namespace corral::cluster
