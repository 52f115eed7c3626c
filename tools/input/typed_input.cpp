#include "tools/input/typed_input.h"

#include <algorithm>
#include <array>
#include <cstdlib>
#include <memory>

#include <blkid.h>
#include <fmt/format.h>
#include <unistd.h>

#include "base/disk/device_users.h"
#include "base/parse_quantity.h"
#include "base/quoted.h"

namespace corral {

// Each function returns what CLI11 expects from a validator: an error message, or an empty string.
namespace {

std::string to_unsigned_decimal(std::string& value) {
  if (value.find_first_of("0123456789.+") != 0)
    return fmt::format("{} is not a number of 0 or more", corral::quoted(value));
  if (value.starts_with('+')) value.erase(0, 1);
  while (value.size() > 1 && value[0] == '0' && value[1] >= '0' && value[1] <= '9')
    value.erase(0, 1);
  return {};
}

std::string to_device_name(std::string& value) {
  constexpr std::array kTags{"UUID=", "LABEL=", "PARTUUID=", "PARTLABEL="};
  const bool tagged = std::ranges::any_of(kTags, [&](const char* tag) { return value.starts_with(tag); });
  if (tagged && access(value.c_str(), F_OK) != 0) {
    const std::unique_ptr<char, decltype(&std::free)> found(blkid_evaluate_tag(value.c_str(), nullptr, nullptr),
                                                            &std::free);
    if (!found) return fmt::format("no block device of this host has {} (lsblk -f lists them)", escaped(value));
    value = found.get();
  }
  value = behind_stand_in(value);
  return {};
}

/// What the help shows after an option's name, in place of the parser's types and validators.
std::string describe_value(const CLI::Option& option, bool is_number) {
  const std::string type = option.get_type_name();
  std::string text = is_number ? "NUM" : type.substr(0, type.find(':'));
  if (type.contains(":SIZE")) text = "SIZE";
  if (type.contains(":TIME")) text = "TIME";
  if (const std::size_t choices = type.find('{'); choices != std::string::npos)
    text = type.substr(choices, type.find('}') + 1 - choices);
  if (!option.get_default_str().empty()) text += fmt::format(" (default: {})", option.get_default_str());
  return option.get_required() ? text + " (required)" : text;
}

}  // namespace

CLI::Validator byte_size() {
  return {[](std::string& value) {
            const auto bytes = parse_size(value);
            if (!bytes) return fmt::format("{} is not a size such as 4096, 64M or 2T", corral::quoted(value));
            value = std::to_string(*bytes);
            return std::string();
          },
          "SIZE"};
}

CLI::Validator byte_rate() {
  return {[](std::string& value) {
            const std::size_t slash = std::min(value.find('/'), value.size());
            const auto bytes = parse_size(value.substr(0, slash));
            const std::string per = value.substr(slash);
            if (!bytes || (!per.empty() && per != "/s" && per != "/sec"))
              return fmt::format("{} is not a size per second such as 64M or 10MB/s", corral::quoted(value));
            value = std::to_string(*bytes);
            return std::string();
          },
          "SIZE"};
}

CLI::Validator time_in_seconds() {
  return {[](std::string& value) {
            const auto time = parse_duration(value);
            if (!time) return fmt::format("{} is not a time such as 30, 1.5s, 10m or 1h", corral::quoted(value));
            value = fmt::format("{}", std::chrono::duration<double>(*time).count());
            return std::string();
          },
          "TIME"};
}

std::string describe_usage_error(const CLI::App& command, const CLI::Error& error) {
  for (const std::string& word : command.remaining())
    if (word.starts_with('-') && word != "--") return fmt::format("there is no option {}", corral::quoted(word));
  return error.what();
}

void normalize_input(CLI::App& app) {
  app.failure_message([](const CLI::App* program, const CLI::Error& error) {
    return fmt::format("{0}: {1}; see {0} --help\n", program->get_name(), describe_usage_error(*program, error));
  });
  for (CLI::Option* option : app.get_options()) {
    const std::string type = option->get_type_name();
    const bool takes_value = option->get_items_expected_max() > 0;
    const bool is_number = type.starts_with("UINT") || type.starts_with("INT") || type.starts_with("FLOAT");
    if (takes_value && option->get_option_text().empty()) option->option_text(describe_value(*option, is_number));
    if (takes_value && is_number) option->transform(CLI::Validator(to_unsigned_decimal, ""));
    if (option->get_name() == "device" || option->get_name() == "target")
      option->transform(CLI::Validator(to_device_name, ""));
  }
  for (CLI::App* command : app.get_subcommands([](CLI::App*) { return true; }))
    normalize_input(*command);
}

}  // namespace corral
