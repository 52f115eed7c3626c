#include "tools/corral/unmount.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <ranges>
#include <thread>
#include <vector>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <poll.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "base/mount_table.h"
#include "base/process/child_call.h"
#include "base/process/filesystem_users.h"
#include "fs/control/control_socket.h"

namespace corral {

namespace {
constexpr std::size_t kMostNamed = 5;

bool is_same(const MountEntry& entry, dev_t mount) {
  return entry.is_corral() && entry.device == mount;
}

std::vector<NamedProcess> processes_that_see(dev_t mount) {
  return find_processes([mount](const ScannedProcess& other) {
    return std::ranges::any_of(other.mounts(), [mount](const MountEntry& entry) { return is_same(entry, mount); });
  });
}

/// Lists the first few: "process 17 (bash), process 18 (vi)".
std::string name_processes(const std::vector<NamedProcess>& processes) {
  std::vector<std::string> names;
  for (const NamedProcess& one : processes)
    if (names.size() < kMostNamed) names.push_back(fmt::format("process {} ({})", one.process, one.name));
  return fmt::format("{}", fmt::join(names, ", "));
}

FileDescriptor handle_of(pid_t process) {
  return FileDescriptor(static_cast<int>(syscall(SYS_pidfd_open, process, 0)));
}

bool ends_within(const FileDescriptor& process, Duration limit) {
  pollfd waiting{.fd = process.get(), .events = POLLIN, .revents = 0};
  return poll(&waiting, 1, static_cast<int>(limit / std::chrono::milliseconds(1))) == 1;
}
}  // namespace

/// In a process of its own, because umount(2) waits for as long as the mount's process takes.
Result<> unmount_within(const std::string& directory, Duration limit) {
  const auto unmount = [&directory] {
    setsid();  // a ^C must not end the child
    return umount2(directory.c_str(), UMOUNT_NOFOLLOW) == 0 ? 0 : errno;
  };
  const Result<int> reply = call_in_child<int>(unmount, {.limit = limit, .detached = true});
  if (!reply && reply.error().code() == ETIMEDOUT)
    return fail(ETIMEDOUT,
                "{}: still unmounting after {} s: the disk or the mount process does not respond, or there is much to "
                "write; the unmount continues in the background",
                directory, limit / std::chrono::seconds(1));
  if (!reply && reply.error().code() != ECHILD) return std::unexpected(reply.error());
  const int code = reply.value_or(EINTR);
  if (code == 0) return {};
  if (code != EBUSY) return fail(code, "{}: {}", directory, std::strerror(code));
  const std::string users = name_processes(processes_below(directory));
  return fail(EBUSY, "{}: in use{}: stop that first (fuser -vm {} shows more); the node stays in the cluster",
              directory, users.empty() ? "" : " by " + users, directory);
}

MountHolders::MountHolders(const CorralMount& mount) {
  if (const auto status = mount.status(); status && status->pid > 0) process = handle_of(status->pid);
  mounts = scan_processes([number = mount.number](ProcessScan& scan) {
    decltype(mounts) found;
    scan.for_each([&](const ScannedProcess& other) {
      for (const MountEntry& entry : other.mounts())
        if (is_same(entry, number)) found.emplace(entry.id, entry.directory);
    });
    return found;
  });
}

Result<> wait_for_end(const MountHolders& holders, const CorralMount& mount, Duration limit) {
  const auto remains = [mounts = holders.mounts, number = mount.number](const MountEntry& entry) {
    return is_same(entry, number) && mounts.contains({entry.id, entry.directory});
  };
  const std::vector<MountEntry> table = read_mount_table();
  const std::string places = fmt::format(
      "{}", fmt::join(table | std::views::filter(remains) | std::views::transform(&MountEntry::directory), ", "));
  const std::string others = name_processes(
      find_processes([remains](const ScannedProcess& other) { return std::ranges::any_of(other.mounts(), remains); }));
  if (!places.empty())
    return fail(EBUSY,
                "{}: unmounted, but the volume or one of its directories is also mounted on {}: the node stays in the "
                "cluster until that is unmounted, too",
                mount.directory, places);
  if (!others.empty())
    return fail(EBUSY,
                "{}: unmounted here, but still mounted in another mount namespace, of {}: the node stays in the "
                "cluster until that process (a container?) exits or unmounts it",
                mount.directory, others);
  if (holders.process && !ends_within(holders.process, limit))
    return fail(ETIMEDOUT,
                "{}: unmounted, but its process is still running after {} s: there is much to write, or it is still "
                "mounted in another mount namespace; the node leaves the cluster when the process exits",
                mount.directory, limit / std::chrono::seconds(1));
  return {};
}

/// Whoever drops the last reference to the superblock waits for the reply to DESTROY (fuse_conn_destroy() in
/// fs/fuse/inode.c). That is the mount process, and not umount(2), if it had a descriptor on its own mount.
Result<> await_unmount(dev_t mount) {
  using namespace std::chrono_literals;
  const nlohmann::json request{{"command", "release-superblock"}};
  bool was_alive = false;
  for (auto pause = 2ms;; pause = std::min(2 * pause, 200ms)) {
    Result<nlohmann::json> reply = ask_mount(control_socket_path(mount), request, 1s);
    if (!reply && reply.error().code() == ENOENT) reply = ask_mount(ending_socket_path(mount), request, 1s);
    if (reply && reply->value("released", true)) return {};
    const int code = reply ? 0 : reply.error().code();
    // The process has removed its socket at the end, is of a release without this command, or was dead before.
    if (code == ENOENT || code == EINVAL || (code == ECONNREFUSED && !was_alive)) return {};
    if (code == ECONNREFUSED)
      return fail(EIO, "unmounted, but the mount process has died meanwhile, so unsynced changes may be lost");
    constexpr std::array kAskAgain{0, ETIMEDOUT, EPROTO, ECONNRESET, EPIPE};
    if (!std::ranges::contains(kAskAgain, code))
      return fail(code, "unmounted, but the volume may not be written yet: {}", reply.error().describe());
    was_alive = true;
    // While the volume is in use elsewhere, the process may never be without a descriptor.
    if (!processes_that_see(mount).empty()) return {};
    std::this_thread::sleep_for(pause);
  }
}

Result<> unmount_by_force(const MountHolders& holders, const CorralMount& mount, Duration limit) {
  const FileDescriptor& process = holders.process;
  const SystemClock clock;
  const Time give_up = clock.now() + limit;
  Result<> unmounted = unmount_within(mount.directory, limit);
  while (!unmounted && unmounted.error().code() == EBUSY && clock.now() < give_up) {
    std::this_thread::sleep_for(std::chrono::milliseconds(100));
    unmounted = unmount_within(mount.directory, limit);
  }
  if (!process) {
    // The process has died or does not reply, so the mount can only be detached.
    const bool busy = !unmounted && unmounted.error().code() == EBUSY;
    return busy && umount2(mount.directory.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) == 0 ? Result<>{} : unmounted;
  }
  // A bind mount or a container may keep the filesystem alive after a successful umount(2), too.
  if (unmounted && wait_for_end(holders, mount, limit)) return {};
  syscall(SYS_pidfd_send_signal, process.get(), SIGTERM, nullptr, 0);
  if (ends_within(process, limit)) return {};
  return fail(ETIMEDOUT, "{}: the mount process has not left the cluster {} s after SIGTERM", mount.directory,
              limit / std::chrono::seconds(1));
}

}  // namespace corral
