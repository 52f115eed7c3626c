#include "fs/services/service.h"

#include <algorithm>
#include <array>
#include <concepts>
#include <set>

#include <nlohmann/json.hpp>

#include "base/fnv.h"
#include "base/process/trusted_program.h"
#include "base/quoted.h"
#include "fs/services/service_address.h"

namespace corral {

using nlohmann::json;

namespace {
constexpr int kFormat = 1;
constexpr std::size_t kLongestName = 64;

bool is_word_character(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '_' || c == '.';
}

/// Accepts systemd unit names, including template instances and escapes, but nothing that looks like an option.
bool is_unit_name(std::string_view name) {
  const bool characters =
      std::ranges::all_of(name, [](char c) { return is_word_character(c) || c == '@' || c == ':' || c == '\\'; });
  return characters && name.size() < 256 && name.find('.') != std::string_view::npos && name.front() != '-';
}

bool is_text(std::string_view text) {
  return text.find('\0') == std::string_view::npos;
}

/// Consumes a definition's fields one by one. Leftover fields come from a newer release.
class Fields {
 public:
  explicit Fields(const json& object) : object_(object) {}
  template <class T>
  void take(const char* name, T& into) {
    known_.insert(name);
    const auto found = object_.find(name);
    if (found == object_.end() || !error_.empty()) return;
    if (!matches(*found, into)) {
      error_ = fmt::format("its field \"{}\" is invalid", name);
    } else {
      into = found->get<T>();
    }
  }
  void take(const char* name, std::chrono::seconds& into) {
    auto seconds = static_cast<std::uint32_t>(into.count());
    take(name, seconds);
    into = std::chrono::seconds(seconds);
  }
  Result<> finish() const {
    for (const auto& [name, value] : object_.items())
      if (error_.empty() && !known_.contains(name))
        return fail(EINVAL, "it has a field \"{}\", which this version of Corral does not know", name);
    if (!error_.empty()) return fail(EINVAL, "{}", error_);
    return {};
  }

 private:
  static bool matches(const json& value, const std::string&) { return value.is_string(); }
  static bool matches(const json& value, bool) { return value.is_boolean(); }
  static bool matches(const json& value, std::unsigned_integral auto into) {
    return value.is_number_unsigned() && value.get<std::uint64_t>() <= std::numeric_limits<decltype(into)>::max();
  }
  static bool matches(const json& value, const std::vector<std::string>&) {
    return value.is_array() && std::ranges::all_of(value, [](const json& one) { return one.is_string(); });
  }

  const json& object_;
  std::set<std::string> known_;
  std::string error_;
};

/// Removes the first word from a shell command line, and returns it without its quotes.
std::string take_shell_word(std::string_view& line) {
  line.remove_prefix(std::min(line.find_first_not_of(" \t\n"), line.size()));
  std::string word;
  for (char quote = 0; !line.empty(); line.remove_prefix(1)) {
    const char c = line.front();
    if (quote == 0 && std::string_view(" \t\n;&|<>()").contains(c)) break;
    if (quote == 0 ? c == '\'' || c == '"' : c == quote)
      quote = quote == 0 ? c : '\0';
    else
      word += c;
  }
  return word;
}
}  // namespace

Result<> check_command_trusted(std::string_view command) {
  std::string program = take_shell_word(command);
  if (program == "exec") program = take_shell_word(command);
  if (!program.starts_with('/')) return {};
  return check_program_trusted(program);
}

bool is_service_name(std::string_view name) {
  return !name.empty() && name.size() <= kLongestName && name.front() != '.' && name.front() != '-' &&
         std::ranges::all_of(name, is_word_character);
}

Result<Service> Service::parse(std::string name, std::string_view text) {
  const json object = json::parse(text, nullptr, false);
  if (!object.is_object()) return fail(EINVAL, "it is not a JSON object");
  Service service;
  service.name = std::move(name);
  std::uint32_t format = 0;
  Fields fields(object);
  fields.take("format", format);
  fields.take("command", service.command);
  fields.take("unit", service.unit);
  fields.take("addresses", service.addresses);
  fields.take("interface", service.interface);
  fields.take("prefer", service.prefer);
  fields.take("check", service.check);
  fields.take("check_interval_s", service.check_interval);
  fields.take("check_timeout_s", service.check_timeout);
  fields.take("check_failures", service.check_failures);
  fields.take("start_limit_s", service.start_limit);
  fields.take("stop_limit_s", service.stop_limit);
  fields.take("enabled", service.enabled);
  fields.take("move_to", service.move_to);
  fields.take("moves", service.moves);
  fields.take("starts", service.starts);
  if (format != kFormat) return fail(EINVAL, "it is of format {}; this version of Corral knows {}", format, kFormat);
  TRY_VOID(fields.finish());
  TRY_VOID(service.validate_fields());
  return service;
}

std::string Service::text() const {
  json object{{"format", kFormat},
              {"command", command},
              {"unit", unit},
              {"addresses", addresses},
              {"interface", interface},
              {"prefer", prefer},
              {"check", check},
              {"check_interval_s", check_interval.count()},
              {"check_failures", check_failures},
              {"start_limit_s", start_limit.count()},
              {"stop_limit_s", stop_limit.count()},
              {"enabled", enabled},
              {"move_to", move_to},
              {"moves", moves},
              {"starts", starts}};
  // Release 0.3.0 refuses a definition with this field, and must compute the same revision for one without it.
  if (check_timeout != kDefaultCheckTimeout) object["check_timeout_s"] = check_timeout.count();
  return object.dump(2) + "\n";
}

std::uint64_t Service::revision() const {
  return fnv1a(text()) | 1;
}

bool Service::runs_like(const Service& other) const {
  Service same = other;
  same.prefer = prefer;
  same.enabled = enabled;
  same.move_to = move_to;
  same.moves = moves;
  same.starts = starts;
  return same == *this;
}

Result<> Service::validate_fields() const {
  if (!is_service_name(name))
    return fail(EINVAL, "\"{}\" is not a valid service name: use up to {} letters, digits, \"-\", \"_\" and \".\"",
                name, kLongestName);
  if (command.empty() == unit.empty()) return fail(EINVAL, "a service is either a command or a unit");
  if (!is_text(command) || !is_text(check)) return fail(EINVAL, "a command must not contain NUL bytes");
  // The definition is stored as JSON.
  if (!std::ranges::all_of(std::array{command, check, interface, move_to}, is_utf8) ||
      !std::ranges::all_of(prefer, is_utf8))
    return fail(EINVAL, "a service is defined in UTF-8: put a command with other bytes into a script");
  if (!unit.empty() && !is_unit_name(unit)) return fail(EINVAL, "\"{}\" is not a valid systemd unit name", unit);
  for (const std::string& address : addresses)
    TRY_VOID(ServiceAddress::parse(address));
  if (interface.size() > 15 || interface.find('/') != std::string::npos)
    return fail(EINVAL, "\"{}\" is not a valid network interface name", interface);
  if (check_interval < std::chrono::seconds(1) || check_interval > std::chrono::hours(1))
    return fail(EINVAL, "the check interval must be 1 to 3600 seconds");
  if (check_timeout < std::chrono::seconds(1) || check_timeout > std::chrono::hours(1))
    return fail(EINVAL, "the check timeout must be 1 to 3600 seconds");
  if (check_failures == 0) return fail(EINVAL, "the number of check failures must be at least 1");
  if (text().size() > kMostDefinitionBytes)
    return fail(EINVAL, "a definition has at most {} bytes: put a long command into a script", kMostDefinitionBytes);
  return {};
}

}  // namespace corral
