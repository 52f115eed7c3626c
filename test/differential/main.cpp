// The differential tester: random system calls through several mounts of one volume, compared with an exact oracle.
// This file reads the options and supervises the processes of each round. docs/internals/TESTING.md describes the
// patterns.
#include <charconv>
#include <csignal>
#include <cstdio>
#include <random>
#include <ranges>
#include <stdexcept>

#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/differential/actor.h"

namespace differential {
namespace {

constexpr std::string_view kUsage = R"(usage: differential [OPTION...] DIRECTORY...
Each DIRECTORY is the same directory of one volume, on another node.
  --seed N           default: CORRAL_RUN_SEED, or 1
  --seconds N        begin rounds for that long (10)
  --patterns LIST    of {}; B and C stand for their variants
  --without LIST     leave out these of {}
  --only LIST        leave out all other kinds
  --with LIST        add rwf-noappend or split-write (a racing buffered write that starts within a page and
                     crosses its end, or whose source faults). docs/reference/races.md names both as exceptions, so they
                     are left out by default
  --files N          test that many files at once, each with the next seed (2)
  --users N          run the processes as root and as N other users of one group, who must be able to write DIRECTORY
  --round N          run only this round
  --steps N          at most that many steps in a round (1000)
  --round-time N     milliseconds after which a round ends, plus four times the longest delay (1500)
  --longest-delay N  milliseconds of the longest stop, page fault or pause (50)
  --hang N           seconds after which a call counts as hanging; a wait for a lock counts while the lock is free (5)
  --at-hang COMMAND  run this shell command then, before the processes are killed
  --failures N       stop after that many failed rounds (1)
  --calls N          show that many calls before a failure (40)
  --local            all directories are one directory of ext4
Exit status: 0 if all results were right, 1 if not, 2 for wrong usage.
)";

uint64_t parse_number(std::string_view text) {
  const bool hexadecimal = text.starts_with("0x");
  uint64_t number = 0;
  const auto [end, error] =
      std::from_chars(text.begin() + (hexadecimal ? 2 : 0), text.end(), number, hexadecimal ? 16 : 10);
  if (error != std::errc() || end != text.end()) throw std::invalid_argument(fmt::format("{} is not a number", text));
  return number;
}

/// Which of the names a list with commas selects. A capital letter selects all names that begin with it.
std::vector<bool> parse_names(std::string_view list, std::span<const std::string_view> names) {
  std::vector<bool> selected(names.size());
  for (const auto part : std::views::split(list, ',')) {
    const std::string_view word(part.begin(), part.end());
    bool known = false;
    for (size_t number = 0; number < names.size(); ++number) {
      const bool is_group = word.size() == 1 && word[0] <= 'Z' && names[number].starts_with(word);
      if (names[number] == word || is_group) selected[number] = known = true;
    }
    if (!known) throw std::invalid_argument(fmt::format("{} is not one of {}", word, fmt::join(names, ", ")));
  }
  return selected;
}

void set_option(Options& options, std::string_view name, std::string_view value) {
  const std::pair<std::string_view, uint64_t*> positive[] = {{"--seconds", &options.seconds},
                                                             {"--steps", &options.most_steps},
                                                             {"--hang", &options.hang_seconds},
                                                             {"--longest-delay", &options.longest_delay_ms},
                                                             {"--failures", &options.most_failures},
                                                             {"--calls", &options.calls_shown},
                                                             {"--round-time", &options.round_ms},
                                                             {"--files", &options.files},
                                                             {"--users", &options.users}};
  for (const auto& [known, number] : positive) {
    if (name != known) continue;
    *number = parse_number(value);
    if (*number == 0) throw std::invalid_argument(fmt::format("{} must be at least 1", name));
    return;
  }
  if (name == "--seed") {
    options.seed = parse_number(value);
  } else if (name == "--at-hang") {
    options.at_hang = value;
  } else if (name == "--round") {
    options.first_round = parse_number(value);
    options.rounds = options.files = 1;
  } else if (name == "--patterns") {
    const std::vector<bool> selected = parse_names(value, kPatternNames);
    options.patterns.clear();
    for (size_t number = 0; number < selected.size(); ++number) {
      if (selected[number]) options.patterns.push_back(static_cast<Pattern>(number));
    }
    if (options.patterns.empty()) throw std::invalid_argument("--patterns needs a pattern");
  } else if (name == "--with") {
    const std::vector<bool> selected = parse_names(value, kKindNames);
    for (size_t number = 0; number < selected.size(); ++number) {
      if (selected[number]) options.kinds.add(static_cast<Kind>(number));
    }
  } else if (name == "--without" || name == "--only") {
    const std::vector<bool> selected = parse_names(value, kKindNames);
    for (size_t number = 0; number < selected.size(); ++number) {
      if (selected[number] == (name == "--without")) options.kinds.leave_out(static_cast<Kind>(number));
    }
  } else {
    throw std::invalid_argument(fmt::format("there is no option {}", name));
  }
}

Options parse_options(std::span<char*> words) {
  Options options;
  const char* run_seed = getenv("CORRAL_RUN_SEED");
  options.seed = run_seed != nullptr ? parse_number(run_seed) : 1;
  set_option(options, "--patterns", "sequential,A,B,C");
  set_option(options, "--without", "rwf-noappend,split-write");
  for (size_t number = 0; number < words.size(); ++number) {
    const std::string_view word = words[number];
    if (word == "--local") {
      options.local = true;
    } else if (!word.starts_with("-")) {
      options.directories.emplace_back(word);
    } else if (++number < words.size()) {
      set_option(options, word, words[number]);
    } else {
      throw std::invalid_argument(fmt::format("{} needs a value", word));
    }
  }
  if (options.directories.size() < 2) throw std::invalid_argument("name at least two directories");
  return options;
}

/// Leaves out what this kernel or filesystem does not have, and says so.
void adapt_to_host(Options& options) {
  const auto need = [&](Kind kind, bool available) {
    if (available || !options.kinds.has(kind)) return;
    fmt::print("left out: {} ({})\n", name_of(kind), describe_result(-errno));
    options.kinds.leave_out(kind);
  };
  const auto opens = [](int64_t fd) { return fd >= 0 && close(static_cast<int>(fd)) == 0; };
  io_uring_params parameters = {};
  need(Kind::uring, opens(syscall(SYS_io_uring_setup, 1, &parameters)));
  need(Kind::slow_fault, opens(syscall(SYS_userfaultfd, 0)));

  const std::string path = fmt::format("{}/probe-{}", options.directories[0], getpid());
  const int fd = open(path.c_str(), O_RDWR | O_CREAT | O_EXCL, 0600);
  if (fd < 0) throw std::invalid_argument(fmt::format("cannot create {}: {}", path, describe_result(-errno)));
  char byte = 0;
  const iovec vector{&byte, 1};
  need(Kind::rwf_noappend, pwritev2(fd, &vector, 1, 0, kNoAppend) == 1 || errno != EOPNOTSUPP);
  need(Kind::zero_range, fallocate(fd, FALLOC_FL_ZERO_RANGE, 0, 1) == 0 || errno != EOPNOTSUPP);
  close(fd);
  unlink(path.c_str());

  utsname system = {};
  uname(&system);
  options.direct_handles_map = strverscmp(system.release, "6.6") >= 0;
}

/// User 0 is root. The others reach the round's files through their group. They keep the capabilities for a chmod of
/// another user's file and for userfaultfd, but none that overrides a file's permissions.
bool become_user(uint64_t number) {
  constexpr uid_t kFirstId = 2000;
  if (setgroups(0, nullptr) != 0 || setgid(kFirstId) != 0) return false;
  if (number == 0) return true;
  constexpr uint32_t kKept = 1U << CAP_FOWNER | 1U << CAP_SYS_PTRACE;
  __user_cap_header_struct header{_LINUX_CAPABILITY_VERSION_3, 0};
  const __user_cap_data_struct sets[2] = {{kKept, kKept, 0}, {}};
  return prctl(PR_SET_KEEPCAPS, 1) == 0 && setuid(kFirstId + static_cast<uid_t>(number)) == 0 &&
         syscall(SYS_capset, &header, sets) == 0;
}

/// Runs the processes of one round, stops them at random, and watches for failures and hangs.
class Supervisor {
 public:
  explicit Supervisor(const Round& round) : round_(round), trace_(round.board->trace), random_(round.seed + 1) {}

  bool run() {
    for (const Process& process : processes_of(round_)) {
      start(process);
    }
    watch();
    if (!trace_.failed()) start({"verifier", true, [&] { verify_and_remove(round_); }});
    watch();
    // NOLINTNEXTLINE(cert-env33-c): the user has asked for a shell command.
    if (hung_ && std::system(round_.options.at_hang.c_str()) != 0) fmt::print("the command of --at-hang failed\n");
    for (const Child& child : children_) {
      if (child.pid != 0) kill(child.pid, SIGKILL);
    }
    return !trace_.failed();
  }

  bool hung() const { return hung_; }

 private:
  struct Child {
    pid_t pid;
    bool is_writer;
  };

  void start(const Process& process) {
    const pid_t pid = fork();
    if (pid < 0) throw std::runtime_error(fmt::format("fork: {}", describe_result(-errno)));
    if (pid == 0) {
      trace_.enter(children_.size(), process.name, !process.is_writer);
      if (const uint64_t users = round_.options.users; users != 0) {
        const uint64_t user = (mix(round_.seed) + children_.size()) % (users + 1);
        call([user] { return become_user(user) ? 0 : -1; }, "become user {}", user);
      }
      // A change of user clears this.
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      process.run();
      // Closing may hang, too, and the supervisor must see that.
      Trace::Call& last = Trace::begin();
      std::ranges::copy(std::string_view("exit()"), last.text);
      _exit(0);
    }
    children_.push_back({pid, process.is_writer});
  }

  void watch() {
    const auto runs = [](const Child& child) { return child.pid != 0; };
    while (!trace_.failed() && std::ranges::any_of(children_, runs)) {
      std::this_thread::sleep_for(std::chrono::milliseconds(2));
      for (size_t slot = 0; slot < children_.size(); ++slot) {
        if (runs(children_[slot])) check(slot);
      }
      if (std::ranges::none_of(children_, [&](const Child& child) { return runs(child) && child.is_writer; })) {
        finish();
      }
      const Child& victim = children_[random_.below(children_.size())];
      if (round_.kinds.has(Kind::stop) && random_.one_in(5) && runs(victim) && Clock::now() < round_.deadline) {
        kill(victim.pid, SIGSTOP);
        std::this_thread::sleep_for(random_.delay(round_.options));
        kill(victim.pid, SIGCONT);
      }
    }
  }

  void finish() {
    if (!round_.board->finished.exchange(true)) stop_starving();
  }

  /// On a busy host a bystander would take long to end, or to release a lock that it holds in the kernel.
  void stop_starving() {
    for (const Child& child : children_) {
      if (child.pid != 0) setpriority(PRIO_PROCESS, child.pid, getpriority(PRIO_PROCESS, 0));
    }
  }

  /// A wait for the file lock must last while other writers hold it. Their own calls are watched meanwhile.
  Clock::duration stuck_for(size_t slot) {
    const Clock::time_point now = Clock::now();
    if (round_.board->turn_holders != 0) lock_seen_held_ = now;
    return trace_.awaits_lock(slot) ? std::min(trace_.waiting(slot), now - lock_seen_held_) : trace_.waiting(slot);
  }

  void check(size_t slot) {
    int status = 0;
    if (waitpid(children_[slot].pid, &status, WNOHANG) > 0) {
      children_[slot].pid = 0;
      if (status != 0) trace_.record_failure(slot, fmt::format("the process ended with wait status {:#x}", status));
    } else if (stuck_for(slot) > std::chrono::seconds(round_.options.hang_seconds)) {
      hung_ = true;
      trace_.record_failure(slot, fmt::format("the call has not returned for {} s", round_.options.hang_seconds));
    } else if (trace_.waiting(slot) > std::chrono::seconds(1)) {
      stop_starving();
    }
  }

  const Round& round_;
  Trace& trace_;
  Random random_;
  std::vector<Child> children_;
  Clock::time_point lock_seen_held_ = Clock::now();
  bool hung_ = false;
};

int run_rounds(const Options& options) {
  struct Tally {
    uint64_t rounds, failures, calls;
    Trace::Call slowest;
  };
  std::array<Tally, kPatternNames.size()> tallies = {};
  uint64_t failures = 0;
  fmt::print("seed {}\n", options.seed);
  const auto end = Clock::now() + std::chrono::seconds(options.seconds);
  for (uint64_t done = 0; done < options.rounds && failures < options.most_failures && Clock::now() < end; ++done) {
    std::fflush(stdout);
    const Round round(options, options.first_round + done);
    Supervisor supervisor(round);
    const bool passed = supervisor.run();
    Tally& tally = tallies[static_cast<size_t>(round.pattern)];
    ++tally.rounds;
    tally.calls += round.board->trace.calls();
    tally.slowest = std::ranges::max(tally.slowest, round.board->trace.slowest(), {}, &Trace::Call::took);
    if (passed) continue;
    ++tally.failures;
    ++failures;
    fmt::print("\nFAILED: --seed {} --round {} --patterns {}\n{}", options.seed, round.number, name_of(round.pattern),
               round.board->trace.report(options.calls_shown));
    if (supervisor.hung()) break;
  }
  for (const Pattern pattern : options.patterns) {
    const Tally& tally = tallies[static_cast<size_t>(pattern)];
    fmt::print("{:10} {:6} rounds {:9} calls {:4} failed; slowest: {:.3f} s, {}\n", name_of(pattern), tally.rounds,
               tally.calls, tally.failures, std::chrono::duration<double>(tally.slowest.took()).count(),
               tally.slowest.text);
  }
  return failures == 0 ? 0 : 1;
}

int run_files(Options options) {
  std::fflush(stdout);
  std::vector<pid_t> others;
  for (uint64_t left = options.files - 1; left > 0; --left) {
    const pid_t pid = fork();
    if (pid < 0) throw std::runtime_error(fmt::format("fork: {}", describe_result(-errno)));
    others.push_back(pid);
    if (pid > 0) continue;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    options.seed += left;
    options.first_round += left * options.patterns.size() / options.files;
    return run_rounds(options);
  }
  int result = run_rounds(options);
  for (const pid_t pid : others) {
    if (int status = 0; waitpid(pid, &status, 0) != pid || status != 0) result = 1;
  }
  return result;
}

}  // namespace
}  // namespace differential

int main(int count, char** words) {
  using namespace differential;
  try {
    umask(0);
    Options options = parse_options(std::span(words, count).subspan(1));
    adapt_to_host(options);
    return run_files(options);
  } catch (const std::exception& error) {
    fmt::print(stderr, "differential: {}\n", error.what());
    fmt::print(stderr, kUsage, fmt::join(kPatternNames, ", "), fmt::join(kKindNames, ", "));
    return 2;
  }
}
