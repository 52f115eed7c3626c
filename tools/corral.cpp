// corral: the administrator's commands.
#include <algorithm>
#include <cstdio>
#include <memory>
#include <string_view>
#include <vector>

#include <CLI/CLI.hpp>
#include <fmt/format.h>

#include "dlm/cluster/program_version.h"
#include "tools/corral/cluster/doctor_command.h"
#include "tools/corral/cluster/events_command.h"
#include "tools/corral/cluster/fence_command.h"
#include "tools/corral/cluster/locks_command.h"
#include "tools/corral/cluster/lost_command.h"
#include "tools/corral/cluster/node_command.h"
#include "tools/corral/cluster/qualify_command.h"
#include "tools/corral/cluster/service_command.h"
#include "tools/corral/cluster/status_command.h"
#include "tools/corral/cluster/top_command.h"
#include "tools/corral/cluster/upgrade_command.h"
#include "tools/corral/commands.h"
#include "tools/corral/help_formatter.h"
#include "tools/corral/outcome.h"
#include "tools/corral/volume/scrub_command.h"
#include "tools/input/standard_output.h"
#include "tools/input/typed_input.h"

namespace {

int run_command(int argc, char** argv) {
  CLI::App app("Administers Corral volumes.", "corral");
  app.formatter(std::make_shared<corral::HelpFormatter>());
  app.set_version_flag("--version,-V", corral::cluster::program_version("corral"));
  app.require_subcommand(1);
  int status = 0;
  corral::StatusCommand cluster_status(app, status);
  corral::LocksCommand locks(app, status);
  corral::TopCommand top(app, status);
  corral::EventsCommand events(app, status);
  corral::LostCommand lost(app, status);
  corral::add_df_command(app, status);
  corral::add_extents_command(app, status);
  corral::add_journals_command(app, status);
  corral::add_journal_addition_command(*app.get_subcommand("journals"), status);
  corral::add_dump_command(app, status);
  corral::add_image_command(app, status);
  corral::ScrubCommand scrub(app, status);
  corral::add_trim_command(app, status);
  corral::add_quota_command(app, status);
  corral::add_grow_command(app, status);
  corral::add_map_command(app, status);
  corral::add_unmap_command(app, status);
  corral::add_freeze_command(app, status);
  corral::add_thaw_command(app, status);
  corral::add_replay_command(app, status);
  corral::add_adopt_command(app, status);
  corral::add_release_command(app, status);
  corral::add_tune_command(app, status);
  corral::add_config_command(app, status);
  corral::FenceCommand fence(app, status);
  corral::NodeCommand node(app, status);
  corral::ServiceCommand service(app, status);
  corral::UpgradeCommand upgrade(app, status);
  corral::DoctorCommand doctor(app, status);
  corral::QualifyCommand qualify(app, status);
  corral::normalize_input(app);
  app.failure_message(corral::explain_usage_error);
  std::vector<const char*> words(argv, argv + argc);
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
