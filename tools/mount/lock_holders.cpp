#include "tools/mount/lock_holders.h"

#include <algorithm>
#include <chrono>
#include <thread>

#include <fmt/format.h>

#include "base/descendants.h"
#include "base/first_line.h"
#include "base/mount_table.h"
#include "base/parse_number.h"
#include "base/process_state.h"
#include "fs/fuse/kernel/caller_process.h"
#include "tools/mount/lock_note.h"

namespace corral {

using namespace std::chrono_literals;

namespace {
constexpr std::size_t kMostNamed = 10;
/// Most applications exit at their first I/O error, and a service's guard stops its service.
constexpr auto kTimeToEnd = 2s;
/// A large process takes a while to die.
constexpr auto kTimeToDie = 20s;
constexpr auto kBetweenLooks = 100ms;

/// An unmounted filesystem's device number may have been reused.
bool sees_other_filesystem(const FileUser& user, KernelMount::DeviceNumber number) {
  return scan_processes([process = user.process, number](ProcessScan& scan) {
    return std::ranges::any_of(scan.process(process).mounts(), [number](const MountEntry& mount) {
      return mount.device_major == number.major && mount.device_minor == number.minor && !mount.is_corral();
    });
  });
}

std::vector<FileUser> earlier_holders(const std::string& device, const std::string& volume) {
  std::vector<FileUser> holders;
  for (const VoidLocks& locks : read_void_locks()) {
    if (locks.mount.device != device && locks.mount.volume != volume) continue;
    const std::vector<BlockNo> inodes(locks.inodes.begin(), locks.inodes.end());
    for (FileUser& user : users_of_files(locks.mount.number, inodes, FileUse::any))
      if (!sees_other_filesystem(user, locks.mount.number)) holders.push_back(std::move(user));
  }
  return holders;
}
}  // namespace

std::string describe_holders(const std::vector<FileUser>& holders) {
  if (holders.empty()) return "none that are visible from here, perhaps an NFS server on this host, or corral-keeper";
  std::string text;
  for (std::size_t i = 0; i < std::min(holders.size(), kMostNamed); ++i)
    text += fmt::format("{}{} ({})", i == 0 ? "" : ", ", holders[i].process, holders[i].name);
  return holders.size() > kMostNamed ? fmt::format("{} and {} more", text, holders.size() - kMostNamed) : text;
}

void kill_holders(const std::vector<FileUser>& holders) {
  std::vector<pid_t> processes;
  // Never kill init.
  for (const FileUser& holder : holders)
    if (holder.process != 1) processes.push_back(holder.process);
  kill_with_descendants(std::move(processes));
}

std::vector<FileUser> running_writers(const std::map<std::uint32_t, std::uint64_t>& writers) {
  constexpr std::uint64_t kKernelThread = 0x200000;  // PF_KTHREAD
  std::vector<FileUser> running;
  for (const auto& [process, seen_at] : writers) {
    const std::optional<std::uint64_t> started = start_of_process(process);
    const std::vector<std::string> stat = process_stat(std::to_string(process));
    if (process == 1 || !started || *started > seen_at || stat.size() <= process_field::kFlags) continue;
    if ((parse_number<std::uint64_t>(stat[process_field::kFlags]).value_or(0) & kKernelThread) == 0)
      running.push_back({static_cast<pid_t>(process), first_line(fmt::format("/proc/{}/comm", process))});
  }
  return running;
}

Result<> outlast_earlier_holders(const MountArguments& arguments, const std::string& volume, const Logger& log) {
  const bool kills = arguments.end_lock_holders;
  const auto give_up = std::chrono::steady_clock::now() + (kills ? kTimeToDie : kTimeToEnd);
  for (bool first = true;; first = false) {
    const std::vector<FileUser> holders = earlier_holders(arguments.device, volume);
    if (holders.empty()) return {};
    if (std::chrono::steady_clock::now() >= give_up)
      return fail(EBUSY,
                  "{}: processes of this host still have files open that were locked through an earlier mount, and "
                  "other nodes may hold the locks now: {}; {}",
                  arguments.device, describe_holders(holders),
                  kills ? "they cannot be killed: mount again when they have exited"
                        : "kill them and mount again, or mount with -o lockholders=kill");
    if (kills) kill_holders(holders);
    if (kills && first)
      log.warning("{}: other nodes may now hold the file locks that local processes held; killed: {}",
                  arguments.directory, describe_holders(holders));
    std::this_thread::sleep_for(kBetweenLooks);
  }
}

}  // namespace corral
