// late-effects: looks for calls that have an effect after they have ended, and for file locks with two holders.
// This file reads the options, starts the lanes, causes the stalls and watches for hangs. docs/internals/TESTING.md
// describes the method.
#include <csignal>
#include <cstring>
#include <ranges>
#include <thread>
#include <utility>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <linux/io_uring.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/differential/late/lane.h"
#include "test/differential/late/snapshot.h"
#include "test/differential/trace.h"

namespace differential::late {
namespace {

constexpr std::string_view kUsage = R"(usage: late-effects [OPTION...] --mirror DIRECTORY DIRECTORY...
Each DIRECTORY is the same directory of one volume, on another node. All users must be able to reach it.
  --mirror DIRECTORY      an empty directory on ext4, where the calls are repeated
  --stall NAME BEGIN END  shell commands that begin and end one kind of stall; may be repeated
  --seed N                default: CORRAL_RUN_SEED, or 1
  --seconds N             begin rounds for that long (10)
  --lanes N               play that many rounds at once (32)
  --longest-stall N       in milliseconds (900)
  --without LIST          do not draw these of {}
  --hang N                seconds after which a call counts as hanging (60)
  --failures N            stop after that many failed rounds (1)
  --local                 all directories are one directory of ext4
  --verbose               also print the rounds that pass
  --verify                only compare the rounds that earlier runs have left, as after a remount
Exit status: 0 if all results were right, 1 if not, 2 for wrong usage.
)";

uint64_t to_number(const std::string& text) {
  char* end = nullptr;
  const uint64_t number = std::strtoull(text.c_str(), &end, 0);
  if (text.empty() || *end != '\0') throw std::invalid_argument(fmt::format("{} is not a number", text));
  return number;
}

void leave_out(Settings& settings, std::string_view list) {
  for (const auto part : std::views::split(list, ',')) {
    const std::string_view name(part.begin(), part.end());
    const auto* found = std::ranges::find(kActionNames, name);
    if (found == kActionNames.end()) throw std::invalid_argument(fmt::format("there is no action {}", name));
    settings.left_out.set(found - kActionNames.begin());
  }
}

Settings parse_settings(std::span<char*> words) {
  Settings settings;
  if (const char* seed = getenv("CORRAL_RUN_SEED")) settings.seed = to_number(seed);
  const std::map<std::string_view, uint64_t*> numbers = {
      {"--seed", &settings.seed},         {"--seconds", &settings.seconds},
      {"--lanes", &settings.lanes},       {"--longest-stall", &settings.longest_stall_ms},
      {"--hang", &settings.hang_seconds}, {"--failures", &settings.most_failures}};
  const auto next = [&]() -> std::string {
    if (words.empty()) throw std::invalid_argument("the last option needs a value");
    return std::exchange(words, words.subspan(1)).front();
  };
  while (!words.empty()) {
    const std::string word = next();
    if (numbers.contains(word)) {
      *numbers.at(word) = to_number(next());
    } else if (word == "--mirror") {
      settings.mirror = next();
    } else if (word == "--stall") {
      settings.stalls.push_back({next(), next(), next()});
    } else if (word == "--without") {
      leave_out(settings, next());
    } else if (word == "--local") {
      settings.local = true;
    } else if (word == "--verbose") {
      settings.verbose = true;
    } else if (word == "--verify") {
      settings.verify = true;
    } else if (word.starts_with("-")) {
      throw std::invalid_argument(fmt::format("there is no option {}", word));
    } else {
      settings.mounts.push_back(word);
    }
  }
  if (settings.mirror.empty()) throw std::invalid_argument("name a mirror");
  // The probes of more nodes would not fit into the records of a round.
  if (settings.mounts.empty() || settings.mounts.size() > 3)
    throw std::invalid_argument("name one to three directories");
  if (settings.stalls.empty() && !settings.verify) throw std::invalid_argument("name at least one stall");
  if (settings.lanes == 0 || settings.lanes > kMostLanes) {
    throw std::invalid_argument(fmt::format("--lanes must be from 1 to {}", kMostLanes));
  }
  return settings;
}

/// Leaves out what this kernel does not have, and says so.
void adapt_to_kernel(Settings& settings) {
  utsname system = {};
  uname(&system);
  settings.direct_handles_map = strverscmp(system.release, "6.6") >= 0;
  io_uring_params parameters = {};
  const int ring = static_cast<int>(syscall(SYS_io_uring_setup, 1, &parameters));
  if (ring >= 0) close(ring);
  const std::pair<std::string_view, bool> features[] = {{"uring", ring >= 0},
                                                        {"zero-range", strverscmp(system.release, "5.14") >= 0}};
  for (const auto& [name, available] : features) {
    if (available) continue;
    fmt::print("left out: {}\n", name);
    leave_out(settings, name);
  }
}

/// Stalls end by its timer, whatever the lanes do: a killed process may be unable to exit during a stall.
class StallDirector {
 public:
  explicit StallDirector(const Settings& settings) : settings_(settings), random_(settings.seed) {}

  bool run() {
    for (size_t lane = 0; lane < settings_.lanes; ++lane) {
      start_lane(lane);
    }
    while (gather_lanes()) {
      stall();
    }
    for (const auto& [lane, pid] : lanes_) {
      kill(pid, SIGKILL);
    }
    print_summary();
    return shared_->failures == 0;
  }

 private:
  void start_lane(size_t lane) {
    std::fflush(stdout);
    const pid_t pid = fork();
    require(pid >= 0, "fork");
    if (pid == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      try {
        run_lane(settings_, *shared_, lane);
      } catch (const std::exception& error) {
        fail_lane(lane, error.what());
      }
      _exit(0);
    }
    lanes_[lane] = pid;
  }

  void fail_lane(size_t lane, std::string_view text) {
    const LaneState& state = shared_->lanes.at(lane);
    report_failure(settings_, *shared_, lane, state.round, std::span(state.records).first(state.record_count), text);
  }

  /// Waits until most lanes wait for a stall. It meets the others wherever they are. Returns false to end the run.
  bool gather_lanes() {
    for (;; std::this_thread::sleep_for(std::chrono::milliseconds(10))) {
      if (elapsed() > static_cast<double>(settings_.seconds)) shared_->stopping = true;
      std::erase_if(lanes_, [&](const auto& lane) { return has_exited(lane.first, lane.second); });
      size_t waiting = 0;
      for (const auto& [lane, pid] : lanes_) {
        const LaneState& state = shared_->lanes.at(lane);
        waiting += state.awaits_stall ? 1 : 0;
        const double since = state.busy_since;
        if (since == 0 || elapsed() - since < static_cast<double>(settings_.hang_seconds)) continue;
        fail_lane(lane, fmt::format("the last call, or the look at the files after it, hangs for {} s",
                                    settings_.hang_seconds));
        return false;
      }
      if (lanes_.empty()) return false;
      if (4 * waiting >= 3 * lanes_.size()) return true;
    }
  }

  bool has_exited(size_t lane, pid_t pid) {
    int status = 0;
    if (waitpid(pid, &status, WNOHANG) == 0) return false;
    if (status != 0) fail_lane(lane, fmt::format("the lane ended with wait status {:#x}", status));
    return true;
  }

  void stall() {
    const uint32_t number = shared_->announced.value() + 1;
    const size_t kind = random_.below(settings_.stalls.size());
    SharedState::Stall& noted = shared_->stalls.at(number % shared_->stalls.size());
    shared_->announced.set(number);
    std::this_thread::sleep_for(kWarning);
    run_command(settings_.stalls[kind].begin);
    noted = {kind, elapsed(), 0};
    shared_->begun.set(number);
    std::this_thread::sleep_for(
        std::chrono::milliseconds(random_.between(settings_.longest_stall_ms / 2, settings_.longest_stall_ms)));
    noted.ended = elapsed();
    run_command(settings_.stalls[kind].end);
    shared_->ended.set(number);
  }

  void run_command(const std::string& command) {
    // NOLINTNEXTLINE(cert-env33-c): the user has asked for a shell command.
    if (std::system(command.c_str()) == 0) return;
    fmt::print("FAILED after {:.0f} s: {}\n", elapsed(), command);
    ++shared_->failures;
    shared_->stopping = true;
  }

  void print_summary() const {
    std::vector<std::string> counts;
    for (size_t action = 0; action < kActions; ++action) {
      const uint64_t count = shared_->interrupted.at(action);
      if (count != 0) counts.push_back(fmt::format("{} {}", kActionNames.at(action), count));
    }
    fmt::print("seed {}: {} rounds, {} calls, {} stalls, {} failed\ninterrupted: {}\n", settings_.seed,
               shared_->rounds.load(), shared_->calls.load(), shared_->ended.value(), shared_->failures.load(),
               fmt::join(counts, ", "));
  }

  const Settings& settings_;
  Random random_;
  SharedMemory<SharedState> shared_ = share<SharedState>();
  std::map<size_t, pid_t> lanes_;
};

}  // namespace
}  // namespace differential::late

int main(int count, char** words) {
  using namespace differential::late;
  try {
    umask(0);
    elapsed();
    Settings settings = parse_settings(std::span(words, count).subspan(1));
    if (settings.verify) return verify_kept_rounds(settings) ? 0 : 1;
    adapt_to_kernel(settings);
    return StallDirector(settings).run() ? 0 : 1;
  } catch (const std::invalid_argument& error) {
    fmt::print(stderr, "late-effects: {}\n", error.what());
    fmt::print(stderr, kUsage, fmt::join(kActionNames, ", "));
    return 2;
  } catch (const std::exception& error) {
    fmt::print(stderr, "late-effects: {}\n", error.what());
    return 1;
  }
}
