#include "tools/corral/volume/add_journals_command.h"

#include <cstdio>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/ondisk/new_journal.h"
#include "dlm/cluster/member.h"
#include "fs/core/journal_addition.h"
#include "tools/corral/outcome.h"
#include "tools/corral/volume/sole_mount.h"

namespace corral {

static_assert(kMostSharedJournals == kNodesMax);

AddJournalsCommand::AddJournalsCommand(CLI::App& journals, int& status) {
  CLI::App* command = journals.add_subcommand("add", "Add journals, so that more nodes can mount (like gfs2_jadd)");
  command->add_option("target", target_, "Mount point, or device of an unmounted volume")->required();
  command->add_option("-j,--journals", count_, "Number of journals (default 1)")
      ->check(CLI::Range(1u, ondisk::kMostJournals));
  command->add_option("-J,--journal-size", mebibytes_, "Size of each in MiB (default: that of the first journal)")
      ->check(CLI::Range(ondisk::kLeastJournalMebibytes, ondisk::kMostJournalMebibytes));
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

int AddJournalsCommand::run() const {
  const auto answer =
      command_volume(target_, {{"command", "add-journals"}, {"count", count_}, {"mebibytes", mebibytes_}});
  return report_answer(answer, json_, [this](const nlohmann::json& added) {
    const auto first = added.value("first", std::uint64_t{0});
    const auto count = added.value("count", std::uint64_t{0});
    fmt::print("{}: {} journal{} of {} MiB added; {} in total\n", target_, count, count == 1 ? "" : "s",
               added.value("mebibytes", std::uint64_t{0}), first + count);
  });
}

}  // namespace corral
