#include "test/differential/late/lane.h"

#include <deque>
#include <filesystem>

#include <fcntl.h>
#include <fmt/format.h>
#include <sched.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/differential/late/replay.h"
#include "test/differential/late/script.h"

namespace differential::late {
namespace {

/// A round is compared again after this many further rounds, and then removed.
constexpr size_t kRoundsKept = 2;

struct JudgedRound {
  uint64_t number;
  std::string directory;
  std::vector<Record> records = {};
  TreeState ext4 = {};
};

/// The kernel's slab caches are per CPU. On one CPU the next process gets the last one's struct file and files_struct,
/// from whose addresses FUSE derives the owners of locks.
void pin_to_cpu(size_t lane) {
  cpu_set_t allowed, one;
  require(sched_getaffinity(0, sizeof allowed, &allowed) == 0, "sched_getaffinity");
  std::vector<int> cpus;
  for (int cpu = 0; cpu < CPU_SETSIZE; ++cpu) {
    if (CPU_ISSET(cpu, &allowed)) cpus.push_back(cpu);
  }
  CPU_ZERO(&one);
  CPU_SET(cpus[lane % cpus.size()], &one);
  require(sched_setaffinity(0, sizeof one, &one) == 0, "sched_setaffinity");
}

void make_sources(const std::string& directory) {
  require(mkdir(directory.c_str(), 0777) == 0, "mkdir", directory);
  for (const uint8_t source : {kDense, kSparse}) {
    const std::string path = directory / std::filesystem::path(kPaths.at(source)).filename();
    const int fd = open(path.c_str(), O_WRONLY | O_CREAT, 0644);
    require(fd >= 0, "create", path);
    const std::vector<uint8_t> bytes(source == kDense ? kLargestFile : kPage, source_byte(source));
    for (size_t offset = 0; offset < kLargestFile; offset += 4 * bytes.size()) {
      require(pwrite(fd, bytes.data(), bytes.size(), static_cast<off_t>(offset)) == std::ssize(bytes), "write", path);
    }
    require(close(fd) == 0, "close", path);
  }
}

/// Reads through the page cache of every mount, and directly through one.
void expect_everywhere(const Settings& settings, const std::string& directory, const TreeState& ext4, uint64_t choice) {
  for (size_t node = 0; node < settings.mounts.size(); ++node) {
    for (const int flags : {0, O_DIRECT}) {
      if (flags != 0 && node != choice % settings.mounts.size()) continue;
      const TreeState found = take_snapshot(fmt::format("{}/{}", settings.mounts[node], directory), flags);
      if (const auto discrepancy = compare(found, ext4)) {
        throw std::runtime_error(fmt::format("a later {} look at {} through node {}: {}",
                                             flags == 0 ? "cached" : "direct", directory, node, discrepancy->text));
      }
    }
  }
}

class LaneRunner {
 public:
  LaneRunner(const Settings& settings, SharedState& shared, size_t number)
      : settings_(settings),
        shared_(shared),
        number_(number),
        state_(shared.lanes.at(number)),
        directory_(fmt::format("seed-{}-lane-{}", settings.seed, number)) {}

  void run() {
    state_.busy_since = elapsed();
    pin_to_cpu(number_);
    make_sources(in_mount(number_, directory_));
    make_sources(in_mirror(directory_));
    // Even on a slow machine, every lane plays one round.
    do {
      play_round();
      ++state_.round;
      if (kept_.size() > kRoundsKept) retire_round(true);
    } while (!shared_.stopping);
    while (!kept_.empty()) {
      retire_round(false);
    }
  }

 private:
  std::string in_mirror(const std::string& path) const { return fmt::format("{}/{}", settings_.mirror, path); }
  std::string in_mount(uint64_t choice, const std::string& path) const {
    return fmt::format("{}/{}", settings_.mounts[choice % settings_.mounts.size()], path);
  }

  void play_round() {
    JudgedRound round{state_.round, fmt::format("{}/{}", directory_, state_.round.load())};
    const auto records = [&] { return std::span(state_.records).first(state_.record_count); };
    state_.record_count = 0;
    state_.busy_since = elapsed();
    try {
      RoundScript script(settings_, shared_, state_, round.directory,
                         mix(mix(settings_.seed) + number_) + round.number);
      script.play();
      const TreeState found = take_snapshot(in_mount(script.home_node(), round.directory), 0);
      round.ext4 = explain(records(), found, in_mirror(round.directory));
      state_.busy_since = elapsed();
      expect_everywhere(settings_, round.directory, round.ext4, round.number);
      if (settings_.verbose) print_round(settings_, shared_, round.directory, records(), "as on ext4");
      round.records.assign(records().begin(), records().end());
      kept_.push_back(std::move(round));
    } catch (const std::runtime_error& error) {
      report_failure(settings_, shared_, number_, round.number, records(), error.what());
      std::filesystem::remove_all(in_mirror(round.directory));
      // The killed jobs of the failed round must not write into the records of the next.
      while (wait(nullptr) > 0) {
      }
    }
    ++shared_.rounds;
  }

  void retire_round(bool removes) {
    const JudgedRound round = std::move(kept_.front());
    kept_.pop_front();
    state_.busy_since = elapsed();
    try {
      expect_everywhere(settings_, round.directory, round.ext4, round.number + 1);
      if (!removes) return;
      std::filesystem::remove_all(in_mount(round.number, round.directory));
    } catch (const std::runtime_error& error) {
      report_failure(settings_, shared_, number_, round.number, round.records, error.what());
    }
    std::filesystem::remove_all(in_mirror(round.directory));
  }

  const Settings& settings_;
  SharedState& shared_;
  size_t number_;
  LaneState& state_;
  std::string directory_;
  std::deque<JudgedRound> kept_;
};

}  // namespace

void run_lane(const Settings& settings, SharedState& shared, size_t lane) {
  LaneRunner(settings, shared, lane).run();
}

bool verify_kept_rounds(const Settings& settings) {
  uint64_t rounds = 0, failures = 0;
  for (const auto& lane : std::filesystem::directory_iterator(settings.mirror)) {
    for (const auto& round : std::filesystem::directory_iterator(lane)) {
      if (!round.is_directory()) continue;
      try {
        expect_everywhere(settings, lane.path().filename() / round.path().filename(), take_snapshot(round.path(), 0),
                          ++rounds);
      } catch (const std::runtime_error& error) {
        fmt::print("FAILED: {}\n", error.what());
        ++failures;
      }
    }
  }
  fmt::print("{} kept rounds compared, {} failed\n", rounds, failures);
  return rounds > 0 && failures == 0;
}

}  // namespace differential::late
