// corral scrub MOUNTPOINT [PATH]: checks a volume while its nodes use it. The mount does the work in steps
// (fs/mount/incarnation/mount_scrub.h), and this command paces them and saves the position.
#include <filesystem>
#include <fstream>
#include <thread>

#include <fmt/format.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/counted.h"
#include "base/ondisk/crc.h"
#include "base/quoted.h"
#include "base/system_random.h"
#include "tools/corral/byte_size.h"
#include "tools/corral/commands.h"
#include "tools/corral/damage_text.h"
#include "tools/corral/mounts.h"
#include "tools/corral/outcome.h"
#include "tools/fsck_corral/terminal.h"
#include "tools/input/typed_input.h"

namespace corral {

using nlohmann::json;
using reports::ScrubFinding;

namespace {
struct ScrubArguments {
  std::string directory;
  std::string path;
  std::uint64_t rate_bytes = std::uint64_t{64} << 20;
  bool data = false;
  bool repair = false;
  bool restart = false;
  bool json = false;
};

constexpr int kScrubRepaired = 1;
constexpr int kScrubDamaged = 4;
constexpr std::size_t kMostKeptFindings = 1000;
constexpr auto kBetweenSaves = std::chrono::seconds(1);

/// Empty where the user has no home.
std::filesystem::path scrub_state_directory() {
  if (const char* given = std::getenv("XDG_STATE_HOME")) return std::filesystem::path(given) / "corral/scrub";
  if (geteuid() == 0) return "/var/lib/corral/scrub";
  const char* home = std::getenv("HOME");
  return home != nullptr ? std::filesystem::path(home) / ".local/state/corral/scrub" : "";
}

/// A damaged inode exists, although the kernel cannot look it up.
bool may_exist(const std::filesystem::path& path) {
  std::error_code error;
  return std::filesystem::symlink_status(path, error).type() != std::filesystem::file_type::not_found;
}

/// The tree that the user means, from the volume's root. A path that leads onto the volume means what it does in the
/// shell, and any other path starts at the mount point. A repair loses data, so a path with two meanings is refused.
Result<std::filesystem::path> find_tree(const CorralMount& mount, const std::string& given) {
  if (given.empty()) return mount.root;
  const auto is_on_volume = [&mount](const Result<PathOnMount>& place) {
    return place && place->mount.number == mount.number;
  };
  const std::filesystem::path typed(given);
  const std::filesystem::path below = typed.lexically_normal().relative_path();
  const auto is_dots = [](const std::filesystem::path& path) {
    return !path.empty() && (*path.begin() == "." || *path.begin() == "..");
  };
  const bool may_start_at_mount = !is_dots(typed) && !is_dots(below);
  std::filesystem::path from_mount = mount.root / below;
  if (!from_mount.has_filename()) from_mount = from_mount.parent_path();
  const Result<PathOnMount> in_shell = mount_containing(given);
  if (!is_on_volume(in_shell)) {
    if (!may_start_at_mount || (in_shell && typed.is_absolute()))
      return fail(EINVAL, "{}: not on the volume", escaped(given));
    return from_mount;
  }
  if (!may_start_at_mount || typed.is_absolute() || from_mount == in_shell->from_root ||
      !is_on_volume(mount_containing(".")) || !may_exist(mount.directory / below))
    return in_shell->from_root;
  if (!may_exist(typed)) return from_mount;
  return fail(EINVAL, "{0} is ambiguous: write ./{0} or {1}", escaped(given),
              escaped((mount.directory / below).string()));
}

/// What an interrupted scrub continues from.
struct ScrubState {
  std::uint64_t run = 0;
  std::vector<std::uint64_t> position{};
  std::vector<ScrubFinding> findings{};
  std::uint64_t found = 0;
  std::uint64_t repaired = 0;
  reports::ScrubChecksums checksums{};
};
JSON_KEYS(ScrubState, run, position, findings, found, repaired, checksums)

class ScrubRun {
 public:
  ScrubRun(const ScrubArguments& arguments, CorralMount mount)
      : arguments_(arguments), mount_(std::move(mount)), bar_(clock_, isatty(STDERR_FILENO) != 0) {}

  Result<int> run() {
    TRY(const std::filesystem::path tree, find_tree(mount_, arguments_.path));
    const std::string path = tree.relative_path();
    if (arguments_.path.empty() && !path.empty())
      fmt::print(stderr, "corral: {} is a bind mount, so only the volume's directory {} is checked\n",
                 escaped(mount_.directory), escaped(mount_.root));
    reports::ScrubRequest request{
        .path = {path.begin(), path.end()}, .data = arguments_.data, .repair = arguments_.repair};
    TRY(const auto start, reply_as<reports::ScrubStart>(mount_.command(request)));
    begin(start, json(request).dump());
    const std::uint64_t total = path.empty() ? start.inodes : 0;
    for (Time saved = clock_.now();;) {
      const Time begun = clock_.now();
      request.run = state_.run;
      request.position = state_.position;
      TRY(const auto reply, reply_as<reports::ScrubStep>(mount_.command(request)));
      state_.position = reply.position;
      if (reply.finding) take(*reply.finding);
      take(reply.checksums);
      if (reply.damage) return finish(*reply.damage, reply.checked, path.empty());
      if (begun - saved >= kBetweenSaves || (arguments_.repair && reply.finding)) {
        save();
        saved = begun;
      }
      bar_.update(reply.stage, reply.checked, reply.checked <= total ? total : 0);
      if (arguments_.rate_bytes == 0) continue;
      const std::chrono::duration<double> due(static_cast<double>(reply.cost_bytes) /
                                              static_cast<double>(arguments_.rate_bytes));
      std::this_thread::sleep_for(due - (clock_.now() - begun));
    }
  }

 private:
  void begin(const reports::ScrubStart& start, const std::string& options) {
    state_.run = random_seed();
    state_.position = start.position;
    if (scrub_state_directory().empty()) return;
    file_ = scrub_state_directory() /
            fmt::format("{}-{:08x}", start.volume, ondisk::crc32(std::as_bytes(std::span(options))));
    std::ifstream saved(file_);
    if (arguments_.restart || !saved) return;
    Result<ScrubState> state = decode<ScrubState>(json::parse(saved, nullptr, false));
    if (!state || state->position.empty()) {
      fmt::print(stderr, "corral: {} is not a saved position, so the scrub starts over\n", escaped(file_.string()));
      return;
    }
    fmt::print(stderr, "corral: continuing an interrupted scrub (--restart starts over)\n");
    state_ = *std::move(state);
    for (const ScrubFinding& finding : state_.findings)
      show(finding);
  }

  void save() {
    if (file_.empty()) return;
    std::error_code error;
    // The findings name other users' files.
    if (std::filesystem::create_directories(file_.parent_path(), error))
      std::filesystem::permissions(file_.parent_path(), std::filesystem::perms::owner_all, error);
    const std::string next = fmt::format("{}.{}", file_.string(), getpid());
    const bool written = static_cast<bool>(std::ofstream(next) << json(state_).dump() << std::flush);
    if (written) std::filesystem::rename(next, file_, error);
    if (written && !error) return;
    bar_.clear();
    fmt::print(stderr, "corral: cannot write {}, so an interrupted scrub will start over\n", escaped(file_.string()));
    for (const std::string& useless : {next, std::exchange(file_, {}).string()})
      std::filesystem::remove(useless, error);
  }

  void take(const ScrubFinding& finding) {
    // After a restart of the mount, the stage of the resource groups meets the same inodes without their paths.
    const auto is_same = [&finding](const ScrubFinding& other) { return other.problems == finding.problems; };
    if (!finding.object.path && std::ranges::any_of(state_.findings, is_same)) return;
    ++state_.found;
    state_.repaired += finding.remedy == "repaired" ? 1 : 0;
    if (state_.findings.size() < kMostKeptFindings) state_.findings.push_back(finding);
    show(finding);
  }

  void take(const reports::ScrubChecksums& step) {
    reports::ScrubChecksums& all = state_.checksums;
    all.blocks += step.blocks;
    all.covered += step.covered;
    all.added += step.added;
    if (step.obstacle) all.obstacle = step.obstacle;
  }

  /// A mount of an older release counts nothing.
  void show_checksums() const {
    const reports::ScrubChecksums& all = state_.checksums;
    if (all.blocks == 0) return;
    fmt::print("Checksums cover {} of {} ({}%).\n", all.covered, counted(all.blocks, "metadata block"),
               100 * all.covered / all.blocks);
    if (all.added != 0)
      fmt::print("  This scrub has added {}, for blocks whose contents could not be verified.\n", all.added);
    if (all.obstacle)
      fmt::print("  The others could not be added, because {}.\n", escaped(*all.obstacle));
    else if (all.covered != all.blocks)
      fmt::print("  The others belong to the journals of other nodes, and a scrub on those nodes adds them.\n");
  }

  void show(const ScrubFinding& finding) {
    const std::string& remedy = finding.remedy;
    if (arguments_.json) return;
    bar_.clear();
    for (const reports::ScrubProblem& problem : finding.problems) {
      fmt::print("{}{}\n", damaged_path(finding.object, mount_.directory, mount_.root), escaped(problem.problem));
      if (!problem.repair.empty())
        fmt::print("  {}: {}\n", remedy == "repaired" ? "repair" : "--repair would", escaped(problem.repair));
    }
    for (const std::string& loss : finding.losses)
      fmt::print("  {}: {}\n", remedy == "repaired" ? "lost" : "--repair would lose", escaped(loss));
    if (remedy == "fsck") fmt::print("  This needs fsck.corral, while no node has the volume mounted.\n");
    if (remedy == "restore") fmt::print("  Delete the file, or restore it from a backup.\n");
    std::fflush(stdout);
  }

  int finish(const reports::Damage& damage, std::uint64_t checked, bool is_whole_volume) {
    std::error_code ignored;
    std::filesystem::remove(file_, ignored);
    bar_.clear();
    const bool found_damage = state_.found != state_.repaired;
    int code = state_.found != 0 ? kScrubRepaired : 0;
    if (found_damage || (is_whole_volume && damage.count != 0)) code = kScrubDamaged;
    if (arguments_.json) {
      const json all{{"directory", escaped(mount_.directory)},
                     {"inodes", checked},
                     {"found", state_.found},
                     {"repaired", state_.repaired},
                     {"findings", state_.findings},
                     {"damage", damage},
                     {"checksums", state_.checksums},
                     {"exit_code", code}};
      fmt::print("{}\n", all.dump(2));
      return code;
    }
    for (const DamageText& text : describe_damage(damage, mount_.directory, mount_.root))
      if (text.fails_calls ? is_whole_volume && !found_damage : is_whole_volume || state_.found != 0)
        fmt::print("On record: {}; {}\n", text.found, text.advice);
    show_checksums();
    fmt::print("{}: {} checked, {} found, {} repaired\n", escaped(mount_.directory), counted(checked, "inode"),
               counted(state_.found, "error"), state_.repaired);
    return code;
  }

  const ScrubArguments& arguments_;
  const CorralMount mount_;
  SystemClock clock_;
  ProgressBar bar_;
  std::filesystem::path file_;
  ScrubState state_;
};

int run_scrub(const ScrubArguments& arguments) {
  const Result<CorralMount> mount = mount_at(arguments.directory);
  if (!mount)
    return report(arguments.directory,
                  fail(ENOENT, "{}; name the mount point, or check an unmounted volume with fsck.corral",
                       mount.error().describe()));
  const Result<int> code = ScrubRun(arguments, *mount).run();
  return code ? *code : report(arguments.directory, std::unexpected(code.error()));
}

}  // namespace

void add_scrub_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<ScrubArguments>();
  CLI::App* command = app.add_subcommand("scrub", "Check and repair a mounted volume");
  command->add_option("directory", arguments->directory, "Mount point")->required();
  command->add_option("path", arguments->path, "Check only this file or tree");
  command->add_flag("--data", arguments->data, "Also read the files' data");
  command->add_flag("--repair", arguments->repair, "Repair what is safe, and say what is lost");
  command->add_option("--rate", arguments->rate_bytes, "Bytes to read per second (default 64M; 0: no limit)")
      ->transform(byte_rate());
  command->add_flag("--restart", arguments->restart, "Do not continue an interrupted scrub");
  command->add_flag("--json", arguments->json, "Report as JSON");
  command->callback([arguments, &status] { status = run_scrub(*arguments); });
}

}  // namespace corral
