#include "deploy/csi/claim_mounts.h"

#include <algorithm>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>
#include <thread>

#include <fcntl.h>
#include <fmt/ranges.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/check.h"
#include "base/parse_number.h"
#include "deploy/csi/shared_volume.h"
#include "deploy/csi/status.h"
#include "tools/control/control_socket.h"

namespace corral::csi {

namespace {

using std::filesystem::directory_iterator;
using ProcPath = std::filesystem::path;

const char* source_of(Cover cover) {
  if (cover == Cover::dead) return "corral-dead";
  return cover == Cover::moved ? "corral-moved" : "corral-fenced";
}

/// Only a file can be mounted on a file, and Linux 5.10 binds only from an attached mount. The driver's staging
/// directory will not do, because a starting driver clears it while the keeper may be here.
Result<> mount_file_cover(const std::string& path, Cover cover) {
  std::string staging = fmt::format("{}/cover-XXXXXX", control_folder());
  if (mkdtemp(staging.data()) == nullptr) return fail_errno("creating {}", staging);
  const std::string file = staging + "/cover";
  Result<> done;
  if (mount(source_of(cover), staging.c_str(), "tmpfs", 0, "mode=0") != 0 || mknod(file.c_str(), S_IFREG, 0) != 0 ||
      mount(nullptr, staging.c_str(), nullptr, MS_REMOUNT | MS_RDONLY, nullptr) != 0 ||
      mount(file.c_str(), path.c_str(), nullptr, MS_BIND, nullptr) != 0)
    done = fail_errno("covering {}", path);
  umount2(staging.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH);
  rmdir(staging.c_str());
  return done;
}

/// A subPath may be a file.
Result<> mount_cover(const std::string& path, Cover cover) {
  if (mount(source_of(cover), path.c_str(), "tmpfs", MS_RDONLY, "mode=0") == 0) return {};
  if (errno == ENOTDIR) return mount_file_cover(path, cover);
  return fail_errno("covering {}", path);
}

struct DescriptorInfo {
  unsigned flags = 0;
  std::uint64_t mount = 0;
};

/// The first three lines are pos, flags and mnt_id; see proc_pid_fdinfo(5).
DescriptorInfo read_fdinfo(const ProcPath& file) {
  DescriptorInfo info;
  std::string skipped;
  std::ifstream(file) >> skipped >> skipped >> skipped >> std::oct >> info.flags >> skipped >> std::dec >> info.mount;
  return info;
}

/// Scans /proc. It remembers the mounts that it has seen, because a detached mount is in no table.
class UserSearch {
 public:
  enum class Scope { containers, all };

  UserSearch(Subtree claim, Scope scope) : claim_(std::move(claim)), scope_(scope) { note_host(); }

  std::vector<pid_t> find() {
    note_host();
    views_.clear();
    std::vector<pid_t> users;
    // A process may fork and exit between the listing and its turn. The next listing then has its child.
    std::set<pid_t> seen;
    for (bool again = true; again && users.empty();) {
      again = false;
      std::error_code error;
      for (directory_iterator at("/proc", error), end; !error && at != end; at.increment(error)) {
        const auto pid = static_cast<pid_t>(parse_number<std::uint32_t>(at->path().filename().string()).value_or(0));
        if (pid <= 1 || pid == getpid() || !seen.insert(pid).second) continue;
        again = scope_ == Scope::all;
        if (is_user(at->path())) users.push_back(pid);
      }
    }
    return users;
  }

 private:
  void note_host() {
    for (const MountEntry& mount : read_mount_table()) {
      if (!claim_.contains(mount)) continue;
      ids_.insert(mount.id);
      // A backup agent sees kubelet's directory "pods" under another name. The rest starts with the pod's UID.
      constexpr std::string_view kPods = "/pods/";
      const std::size_t pods = mount.directory.rfind(kPods);
      const bool of_pod = pods != std::string::npos && mount.directory.find("/volume", pods) != std::string::npos;
      host_directories_.insert(mount.directory.substr(of_pod ? pods + kPods.size() - 1 : 0));
    }
  }

  /// The main thread may have exited, and then shows nothing.
  bool is_user(const ProcPath& process) {
    std::error_code error;
    for (directory_iterator at(process / "task", error), end; !error && at != end; at.increment(error)) {
      std::error_code exited;
      const ProcPath space = std::filesystem::read_symlink(at->path() / "ns/mnt", exited);
      const ProcPath root = exited ? ProcPath() : std::filesystem::read_symlink(at->path() / "root", exited);
      if (exited) continue;
      const std::string view = space.string() + root.string();
      if (!views_.contains(view)) {
        const std::vector<MountEntry> table = read_mount_table(at->path() / "mountinfo");
        if (!table.empty()) views_[view] = has_own_mount(table);
      }
      return (views_.contains(view) && views_[view]) || (scope_ == Scope::all && is_inside(at->path()));
    }
    return false;
  }

  /// A service with a mount namespace, or a pod with the host's root, only has a copy of the host's mount.
  bool has_own_mount(const std::vector<MountEntry>& table) {
    bool own = false;
    for (const MountEntry& mount : table) {
      if (!claim_.contains(mount)) continue;
      ids_.insert(mount.id);
      own |= std::ranges::none_of(host_directories_, [&](const auto& path) { return mount.directory.ends_with(path); });
    }
    return own;
  }

  /// Mount IDs are reused, so the device must agree too. AT_STATX_DONT_SYNC sends no GETATTR, and a fenced
  /// mount replies at once to the GETXATTR that audit adds.
  mode_t type_behind(const ProcPath& link, std::uint64_t mount) const {
    struct statx status{};
    if (!ids_.contains(mount) || statx(AT_FDCWD, link.c_str(), AT_STATX_DONT_SYNC, STATX_TYPE, &status) != 0) return 0;
    return makedev(status.stx_dev_major, status.stx_dev_minor) == claim_.device ? status.stx_mode & S_IFMT : 0;
  }

  /// A directory leads to new files after the rejoin. An open file fails for good, unless onloss=wait lets it survive.
  bool is_inside(const ProcPath& thread) const {
    for (const char* link : {"cwd", "root"}) {
      const FileDescriptor place(open((thread / link).c_str(), O_PATH | O_CLOEXEC));
      if (type_behind(thread / link, read_fdinfo(fmt::format("/proc/self/fdinfo/{}", place.get())).mount) != 0)
        return true;
    }
    std::error_code error;
    for (directory_iterator at(thread / "fdinfo", error), end; !error && at != end; at.increment(error)) {
      const DescriptorInfo info = read_fdinfo(at->path());
      const mode_t type = type_behind(thread / "fd" / at->path().filename(), info.mount);
      if (type == S_IFDIR || (type != 0 && (info.flags & (O_DIRECT | O_PATH)) != 0)) return true;
    }
    return false;
  }

  Subtree claim_;
  Scope scope_;
  std::set<std::uint64_t> ids_;
  std::set<std::string> host_directories_;
  std::map<std::string, bool> views_;  ///< has_own_mount(), by mount namespace and root directory
};

/// Returns the processes that got the signal.
std::vector<pid_t> kill_users(UserSearch& search) {
  std::vector<pid_t> users = search.find();
  for (const pid_t user : users)
    kill(user, SIGKILL);
  return users;
}

/// Returns whether any mount lacked this cover.
Result<bool> cover_one(const Subtree& claim, Cover cover) {
  for (const ClaimMount& found : mounts_of(claim)) {
    const std::string& directory = found.mount.directory;
    if (cover_of(found.top) == cover) continue;
    // kubelet removes a subPath itself, with one unmount (doCleanSubPath() in
    // pkg/volume/util/subpath/subpath_linux.go).
    const bool is_sub_path = found.mount.root != claim.root || directory.contains("/volume-subpaths/");
    if (cover != Cover::moved || !is_sub_path) {
      const Result<> covered = mount_cover(directory, cover);
      if (covered) return true;
      // Nothing can be mounted on a deleted file or directory. The cover that replaces it stays after the rejoin, until
      // kubelet binds the subPath again for the next container (prepareSubpathTarget() in the same file).
      if (covered.error().code() != ENOENT && covered.error().code() != EINVAL) return std::unexpected(covered.error());
    }
    TRY(const bool replaced, replace_with_cover(directory, cover));
    if (replaced) return true;
  }
  return false;
}

}  // namespace

dev_t device_of(const MountEntry& mount) {
  return makedev(mount.device_major, mount.device_minor);
}

bool Subtree::contains(const MountEntry& mount) const {
  return device_of(mount) == device && (mount.root + "/").starts_with(root + "/");
}

Cover cover_of(const MountEntry& mount) {
  if (mount.type != "tmpfs") return Cover::none;
  for (const Cover cover : {Cover::fenced, Cover::moved, Cover::dead})
    if (mount.source == source_of(cover)) return cover;
  return Cover::none;
}

std::optional<MountEntry> mount_under_covers(const std::string& directory) {
  std::optional<MountEntry> found;
  for (const MountEntry& mount : read_mount_table())
    if (mount.directory == directory && cover_of(mount) == Cover::none) found = mount;
  return found;
}

std::vector<ClaimMount> mounts_of(const Subtree& claim, const std::vector<MountEntry>& table) {
  std::vector<ClaimMount> found;
  for (const MountEntry& mount : table) {
    if (!claim.contains(mount)) continue;
    const MountEntry& top = *std::ranges::find(table.rbegin(), table.rend(), mount.directory, &MountEntry::directory);
    if (cover_of(top) != Cover::moved) found.push_back({mount, top});
  }
  return found;
}

std::vector<pid_t> containers_using(const Subtree& claim) {
  return UserSearch(claim, UserSearch::Scope::containers).find();
}

bool is_in_use(const Subtree& claim, const std::vector<MountEntry>& table) {
  return !mounts_of(claim, table).empty() || !containers_using(claim).empty();
}

/// A runtime that is starting a container turns a descriptor into a mount, which one scan can miss between its two
/// looks. So two scans in a row must find nothing.
Result<> revoke_access(const Subtree& claim, Cover cover, const Logger& log) {
  CHECK_INVARIANT(cover != Cover::none && !claim.root.empty());
  UserSearch search(claim, UserSearch::Scope::all);
  std::vector<pid_t> logged;
  for (int clean = 0; clean < 2;) {
    // Killing comes first, because mount(2) needs the inode lock, which a waiting request may hold.
    const std::vector<pid_t> killed = kill_users(search);
    if (!killed.empty() && std::exchange(logged, killed) != killed)
      log.warning("this node has lost the lock of {}; killed its users: {}", claim.root, fmt::join(killed, ", "));
    TRY(const bool covered, cover_one(claim, cover));
    clean = killed.empty() && !covered ? clean + 1 : 0;
    if (!killed.empty()) std::this_thread::sleep_for(std::chrono::milliseconds(20));
  }
  return {};
}

void restart_containers(const Subtree& subtree) {
  UserSearch search(subtree, UserSearch::Scope::containers);
  kill_users(search);
}

Result<bool> replace_with_cover(const std::string& directory, Cover cover) {
  bool detached = false;
  while (umount2(directory.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) == 0)
    detached = true;
  if (errno != ENOENT && errno != EINVAL) return fail_errno("unmounting {}", directory);
  if (!detached) return false;
  if (const Result<> covered = mount_cover(directory, cover); !covered && covered.error().code() != ENOENT)
    return std::unexpected(covered.error());
  // Linux 5.10 cannot exchange two mounts, so a container may just have got the host's directory.
  const std::optional<MountEntry> top = mount_on(directory);
  for (const MountEntry& host : read_mount_table())
    if (top && host.id == top->parent)
      restart_containers(
          {device_of(host), host.root / std::filesystem::path(directory).lexically_relative(host.directory)});
  return true;
}

Result<> uncover(const std::string& directory) {
  for (auto top = mount_on(directory); top && cover_of(*top) != Cover::none; top = mount_on(directory)) {
    // The descriptor keeps the cover's device number from being reused.
    const FileDescriptor pinned(open(directory.c_str(), O_PATH | O_CLOEXEC));
    UserSearch search({device_of(*top), ""}, UserSearch::Scope::containers);
    if (!pinned || umount2(directory.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) != 0)
      return fail_errno("removing the cover of {}", directory);
    kill_users(search);
  }
  return {};
}

}  // namespace corral::csi
