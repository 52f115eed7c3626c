#include "fs/fuse/kernel/caller_process.h"

#include <ctime>
#include <string>

#include <fmt/format.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/first_line.h"
#include "base/parse_number.h"
#include "base/process/process_state.h"

namespace corral {

namespace {
std::uint64_t number_in_stat(const std::vector<std::string>& stat, std::size_t field) {
  return field < stat.size() ? parse_number<std::uint64_t>(stat[field]).value_or(0) : 0;
}
}  // namespace

std::uint64_t ticks_since_boot() {
  static const auto per_second = static_cast<std::uint64_t>(sysconf(_SC_CLK_TCK));
  timespec now{};
  clock_gettime(CLOCK_BOOTTIME, &now);
  return now.tv_sec * per_second + now.tv_nsec * per_second / 1'000'000'000;
}

std::uint64_t number_in_stat_of(std::uint32_t process, std::size_t field) {
  return number_in_stat(process_stat(std::to_string(process)), field);
}

bool is_forked_without_exec(std::uint32_t process) {
  constexpr std::uint64_t kForkedWithoutExec = 0x40;  // PF_FORKNOEXEC
  return (number_in_stat_of(process, process_field::kFlags) & kForkedWithoutExec) != 0;
}

std::optional<std::uint64_t> start_of_process(std::uint32_t process) {
  constexpr std::size_t kThreadsField = 17;
  const std::vector<std::string> stat = process_stat(std::to_string(process));
  if (stat.empty() || (stat[process_field::kState] == "Z" && number_in_stat(stat, kThreadsField) <= 1))
    return std::nullopt;
  return number_in_stat(stat, process_field::kStarted);
}

std::optional<SyncCaller> find_sync_caller(std::uint32_t thread) {
  const std::string call = first_line(fmt::format("/proc/{}/syscall", thread));
  if (call == "running") return std::nullopt;
  const std::uint32_t process = process_of_thread(thread);
  return SyncCaller{.sees_error = call.empty() || call.starts_with(fmt::format("{} ", SYS_syncfs)),
                    .process = process,
                    .started = start_of_process(process).value_or(0),
                    .now = ticks_since_boot()};
}

}  // namespace corral
