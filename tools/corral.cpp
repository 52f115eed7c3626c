// corral: the administrator's commands.
#include <algorithm>
#include <cstdio>
#include <memory>
#include <string_view>
#include <vector>

#include <CLI/CLI.hpp>
#include <fmt/format.h>

#include "dlm/cluster/program_version.h"
#include "tools/corral/commands.h"
#include "tools/corral/help_formatter.h"
#include "tools/corral/outcome.h"
#include "tools/input/standard_output.h"
#include "tools/input/typed_input.h"

namespace {

int run_command(int argc, char** argv) {
  CLI::App app("Administers Corral volumes.", "corral");
  app.formatter(std::make_shared<corral::HelpFormatter>());
  app.set_version_flag("--version,-V", corral::cluster::program_version("corral"));
  app.require_subcommand(1);
  std::vector<const char*> words(argv, argv + argc);
  // CLI11 would split an argument of that program such as "[a,b]".
  std::optional<std::vector<std::string>> program;
  if (const auto end = std::ranges::find(words, std::string_view("--"));
      end != words.end() && std::string_view(words[1]) == "snapshot") {
    program.emplace(end + 1, words.end());
    words.erase(end, words.end());
  }
  int status = 0;
  corral::add_status_command(app, status);
  corral::add_locks_command(app, status);
  corral::add_top_command(app, status);
  corral::add_events_command(app, status);
  corral::add_lost_command(app, status);
  corral::add_df_command(app, status);
  corral::add_extents_command(app, status);
  corral::add_journals_command(app, status);
  corral::add_journal_addition_command(*app.get_subcommand("journals"), status);
  corral::add_dump_command(app, status);
  corral::add_image_command(app, status);
  corral::add_scrub_command(app, status);
  corral::add_trim_command(app, status);
  corral::add_quota_command(app, status);
  corral::add_grow_command(app, status);
  corral::add_map_command(app, status);
  corral::add_unmap_command(app, status);
  corral::add_snapshot_command(app, std::move(program), status);
  corral::add_freeze_command(app, status);
  corral::add_thaw_command(app, status);
  corral::add_replay_command(app, status);
  corral::add_adopt_command(app, status);
  corral::add_release_command(app, status);
  corral::add_tune_command(app, status);
  corral::add_config_command(app, status);
  corral::add_fence_command(app, status);
  corral::add_node_command(app, status);
  corral::add_service_command(app, status);
  corral::add_upgrade_command(app, status);
  corral::add_doctor_command(app, status);
  corral::add_qualify_command(app, status);
  corral::normalize_input(app);
  app.failure_message(corral::explain_usage_error);
  if (argc > 1 && std::string_view(words[1]) == "help") {
    // Only the names of commands stay, because an option could take --help as its value.
    words.erase(std::find_if(words.begin() + 2, words.end(), [](const char* word) { return *word == '-'; }),
                words.end());
    words.erase(words.begin() + 1);
    words.push_back("--help");
  }
  try {
    app.parse(static_cast<int>(words.size()), words.data());
  } catch (const CLI::ParseError& error) {
    // --help and --version end here too, with 0.
    return app.exit(error) == 0 ? 0 : 2;
  }
  return status;
}

}  // namespace

int main(int argc, char** argv) {
  return corral::run_tool("corral", corral::kFailed, [=] { return run_command(argc, argv); });
}
