#include "test/differential/late/board.h"

#include <climits>

#include <fmt/format.h>
#include <linux/futex.h>
#include <sys/syscall.h>
#include <unistd.h>

namespace differential::late {

// std::atomic::wait uses a private futex, which works only within a process.
void Beacon::await(uint32_t least) {
  for (uint32_t seen = value_; seen < least; seen = value_) {
    syscall(SYS_futex, &value_, FUTEX_WAIT, seen, nullptr);
  }
}

void Beacon::set(uint32_t value) {
  value_ = value;
  syscall(SYS_futex, &value_, FUTEX_WAKE, INT_MAX);
}

double elapsed() {
  static const auto start = std::chrono::steady_clock::now();
  return std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count();
}

void print_round(const Settings& settings, const SharedState& shared, std::string_view title,
                 std::span<const Record> records, std::string_view verdict) {
  std::vector<std::pair<double, std::string>> lines;
  for (const Record& record : records) {
    lines.emplace_back(record.began, describe(record));
  }
  for (const SharedState::Stall stall : shared.stalls) {
    if (stall.began == 0 || records.empty() || (stall.ended != 0 && stall.ended < records.front().began)) continue;
    const std::string& name = settings.stalls.at(stall.kind).name;
    lines.emplace_back(stall.began, fmt::format("{:8.3f} ---- stall begins: {}", stall.began, name));
    if (stall.ended != 0) lines.emplace_back(stall.ended, fmt::format("{:8.3f} ---- stall ends", stall.ended));
  }
  std::ranges::sort(lines);
  std::string report = fmt::format("\n{}\n", title);
  for (const auto& [time, line] : lines) {
    report += fmt::format("  {}\n", line);
  }
  report += fmt::format("  {}\n", verdict);
  // One write keeps the reports of two lanes apart.
  std::ignore = write(STDOUT_FILENO, report.data(), report.size());
}

void report_failure(const Settings& settings, SharedState& shared, size_t lane, uint64_t round,
                    std::span<const Record> records, std::string_view text) {
  if (++shared.failures >= settings.most_failures) shared.stopping = true;
  print_round(settings, shared,
              fmt::format("FAILED after {:.0f} s: --seed {}, lane {}, round {}", elapsed(), settings.seed, lane, round),
              records, text);
}

}  // namespace differential::late
