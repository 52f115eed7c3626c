#include "tools/corral/help_formatter.h"

#include <sstream>

#include <fmt/format.h>

#include "tools/input/typed_input.h"

namespace corral {

namespace {

constexpr std::size_t kScreenColumns = 80;
constexpr std::size_t kNameColumns = 12;
constexpr std::size_t kOptionColumns = 24;

/// "  name   words", the words broken into lines that begin below each other.
std::string entry(const std::string& name, const std::string& words, std::size_t columns) {
  std::string text = fmt::format("  {:<{}}", name, columns - 2);
  std::size_t used = text.size();
  // A long name has a line for itself.
  if (text.back() != ' ') {
    text += fmt::format("\n{:{}}", "", columns);
    used = columns;
  }
  std::istringstream stream(words);
  bool first = true;
  for (std::string word; stream >> word; first = false) {
    if (!first && used + 1 + word.size() > kScreenColumns) {
      text += fmt::format("\n{:{}}", "", columns);
      used = columns;
      first = true;
    }
    text += (first ? "" : " ") + word;
    used += word.size() + (first ? 0 : 1);
  }
  while (text.back() == ' ')
    text.pop_back();
  return text + "\n";
}

}  // namespace

std::string HelpFormatter::make_help(const CLI::App* app, std::string name, CLI::AppFormatMode mode) const {
  if (app->get_parent() != nullptr) return Formatter::make_help(app, std::move(name), mode);
  std::string text = "Usage: corral COMMAND --help; corral --version. More: man corral-COMMAND\nSubcommands:\n";
  for (const CLI::App* command : app->get_subcommands([](const CLI::App*) { return true; }))
    text += entry(command->get_name(), command->get_description(), kNameColumns);
  return text;
}

std::string HelpFormatter::make_subcommand(const CLI::App* command) const {
  return entry(command->get_name(), command->get_description(), kNameColumns);
}

std::string HelpFormatter::make_option(const CLI::Option* option, bool is_positional) const {
  return entry(make_option_name(option, is_positional) + make_option_opts(option), make_option_desc(option),
               kOptionColumns);
}

std::string explain_usage_error(const CLI::App* app, const CLI::Error& error) {
  std::string command = app->get_name();
  while (!app->get_subcommands().empty()) {
    app = app->get_subcommands().front();
    command += " " + app->get_name();
  }
  const std::vector<std::string> unknown = app->remaining();
  const bool has_commands = app->get_require_subcommand_min() > 0;
  if (has_commands && !unknown.empty() && !unknown.front().starts_with("-"))
    return fmt::format("{0}: there is no command '{1}'; {0} --help lists them\n", command, unknown.front());
  if (has_commands && unknown.empty())
    return fmt::format("{0}: a command is required; {0} --help lists them\n", command);
  return fmt::format("{0}: {1}; see {0} --help\n", command, describe_usage_error(*app, error));
}

}  // namespace corral
