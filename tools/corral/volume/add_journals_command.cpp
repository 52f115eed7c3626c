// corral journals add [-j COUNT] [-J MEGABYTES] [--json] MOUNTPOINT|DEVICE: more journals, so that more nodes can
// mount.
#include <cstdint>
#include <cstdio>
#include <memory>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/ondisk/new_journal.h"
#include "dlm/cluster/member.h"
#include "fs/core/journal_addition.h"
#include "tools/corral/commands.h"
#include "tools/corral/outcome.h"
#include "tools/corral/volume/sole_mount.h"

namespace corral {

static_assert(kMostSharedJournals == kNodesMax);

namespace {

struct AddJournalsArguments {
  std::string target;
  std::uint32_t count = 1;
  std::uint32_t mebibytes = 0;
  bool json = false;
};

int run_add_journals(const AddJournalsArguments& arguments) {
  const auto answer = command_volume(
      arguments.target, {{"command", "add-journals"}, {"count", arguments.count}, {"mebibytes", arguments.mebibytes}});
  return report_answer(answer, arguments.json, [&arguments](const nlohmann::json& added) {
    const auto first = added.value("first", std::uint64_t{0});
    const auto count = added.value("count", std::uint64_t{0});
    fmt::print("{}: {} journal{} of {} MiB added; {} in total\n", arguments.target, count, count == 1 ? "" : "s",
               added.value("mebibytes", std::uint64_t{0}), first + count);
  });
}

}  // namespace

void add_journal_addition_command(CLI::App& journals, int& status) {
  const auto arguments = std::make_shared<AddJournalsArguments>();
  CLI::App* command = journals.add_subcommand("add", "Add journals, so that more nodes can mount (like gfs2_jadd)");
  command->add_option("target", arguments->target, "Mount point, or device of an unmounted volume")->required();
  command->add_option("-j,--journals", arguments->count, "Number of journals (default 1)")
      ->check(CLI::Range(1u, ondisk::kMostJournals));
  command
      ->add_option("-J,--journal-size", arguments->mebibytes,
                   "Size of each in MiB (default: that of the first journal)")
      ->check(CLI::Range(ondisk::kLeastJournalMebibytes, ondisk::kMostJournalMebibytes));
  command->add_flag("--json", arguments->json, "Report as JSON");
  command->callback([arguments, &status] { status = run_add_journals(*arguments); });
}

}  // namespace corral
