#include "tools/fsck_corral/command_line.h"

#include <CLI/CLI.hpp>

#include "dlm/cluster/program_version.h"
#include "tools/input/typed_input.h"

namespace corral {

std::variant<FsckCommand, int> parse_fsck_command(int argc, char** argv) {
  FsckCommand command;
  CLI::App app("Checks and repairs a Corral or GFS2 volume that is not mounted.", "fsck.corral");
  app.set_version_flag("-V,--version", cluster::program_version("fsck.corral"));
  bool preen = false;
  bool never = false;
  bool yes = false;
  bool quiet = false;
  int verbose = 0;
  auto* preen_flag =
      app.add_flag("-a,-p", preen, "Replay the journals; check the rest only if one was dirty or damage is known");
  auto* never_flag = app.add_flag("-n", never, "Answer no: write nothing");
  auto* yes_flag = app.add_flag("-y", yes, "Answer yes: repair everything");
  app.add_flag("-f", command.force, "Check even if the volume looks clean");
  app.add_flag("-q", quiet, "Print only errors");
  app.add_flag("-v", verbose, "Print more details");
  app.add_flag("--truncate", command.truncate, "Discard what is past the end of a device that is too short")
      ->excludes(preen_flag);
  app.add_flag("--json", command.json, "Report as JSON on standard output; never prompts");
  auto* undo = app.add_option("--undo", command.undo, "Save each block to this new file before changing it");
  undo->type_name("FILE")->excludes(never_flag);
  app.add_option("--rollback", command.rollback, "Revert the repair that wrote this undo file; with -n, only test that")
      ->type_name("FILE")
      ->excludes(undo, preen_flag, "--truncate", "--json");
  app.add_option("device", command.device, "Block device or image file")->required();
  never_flag->excludes(yes_flag)->excludes(preen_flag);
  yes_flag->excludes(preen_flag);
  normalize_input(app);
  try {
    app.parse(argc, argv);
  } catch (const CLI::ParseError& error) {
    return app.exit(error) == 0 ? fsck_exit::kClean : fsck_exit::kUsage;
  }
  command.preen = preen;
  command.verbosity = quiet ? -1 : verbose;
  if (never) command.mode = FsckCommand::Mode::never;
  if (yes || preen || (command.rollback && !never)) command.mode = FsckCommand::Mode::yes;
  return command;
}

}  // namespace corral
