#include "deploy/csi/claim_mounts.h"

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <set>
#include <thread>

#include <fcntl.h>
#include <fmt/ranges.h>
#include <sys/mount.h>
#include <sys/stat.h>

#include "base/check.h"
#include "deploy/csi/shared_volume.h"
#include "deploy/csi/status.h"
#include "fs/control/control_socket.h"

namespace corral::csi {

namespace {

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

/// Finds the users of a claim. It remembers the mounts that it has seen, because a detached mount is in no table.
class UserSearch {
 public:
  enum class Scope { containers, all };

  UserSearch(Subtree claim, Scope scope) : claim_(std::move(claim)), scope_(scope) { note_host(); }

  Victims find() {
    note_host();
    // The scan works on a copy, because it may be abandoned.
    auto [users, ids] = scan_processes([*this](ProcessScan& scan) {
      UserSearch copy = *this;
      Victims found = copy.find_in(scan);
      return std::pair(std::move(found), std::move(copy.ids_));
    });
    ids_ = std::move(ids);
    return std::move(users);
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

  Victims find_in(ProcessScan& scan) {
    Victims users;
    // A process of the host may fork and exit between the listing and its turn. The next listing then has its child.
    std::set<pid_t> seen;
    for (bool again = true; again && users.empty();) {
      again = false;
      for (const pid_t pid : list_processes()) {
        if (pid <= 1 || pid == getpid() || !seen.insert(pid).second) continue;
        again = scope_ == Scope::all;
        const ScannedProcess process = scan.process(pid);
        if (has_own_mount(process.mounts()))
          users.add_container(scan, process);
        else if (scope_ == Scope::all && is_inside(process))
          users.add_process(process);
      }
    }
    return users;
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

  /// Mount IDs are reused, so the device must agree too. A fenced mount replies at once to audit's GETXATTR.
  mode_t type_behind(const ScannedProcess& process, const std::string& link) const {
    const std::optional<ScannedProcess::File> file = process.file_on(claim_.device, link);
    return file && ids_.contains(file->mount) ? file->type : 0;
  }

  /// A directory leads to new files after the rejoin. An open file can at most be read, unless onloss=wait lets it
  /// survive.
  bool is_inside(const ScannedProcess& process) const {
    if (type_behind(process, "cwd") != 0 || type_behind(process, "root") != 0) return true;
    return std::ranges::any_of(process.descriptors(), [&](const std::string& link) {
      const ScannedProcess::Descriptor info = process.descriptor(link);
      const mode_t type = ids_.contains(info.mount) ? type_behind(process, link) : 0;
      return type == S_IFDIR || (type != 0 && (info.flags & (O_DIRECT | O_PATH)) != 0);
    });
  }

  Subtree claim_;
  Scope scope_;
  std::set<std::uint64_t> ids_;
  std::set<std::string> host_directories_;
};

/// Returns whether any of these mounts lacked this cover.
Result<bool> cover_one(const Subtree& claim, Cover cover, const std::vector<ClaimMount>& mounts) {
  for (const ClaimMount& found : mounts) {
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

bool Subtree::contains(const MountEntry& mount) const {
  return mount.device == device && (mount.root + "/").starts_with(root + "/");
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

Victims containers_using(const Subtree& claim) {
  return UserSearch(claim, UserSearch::Scope::containers).find();
}

bool is_in_use(const Subtree& claim, const std::vector<MountEntry>& table) {
  return !mounts_of(claim, table).empty() || !containers_using(claim).empty();
}

/// A runtime that is starting a container turns a descriptor into a mount, which one scan can miss between its two
/// looks. So two scans in a row must find nothing, and the killed containers' cgroups must have emptied.
Result<> revoke_access(const Subtree& claim, Cover cover, const Logger& log) {
  CHECK_INVARIANT(cover != Cover::none && !claim.root.empty());
  UserSearch search(claim, UserSearch::Scope::all);
  Victims killed;
  std::set<pid_t> logged;
  for (int clean = 0; clean < 2;) {
    // Killing comes first, because mount(2) needs the inode lock, which a waiting request may hold.
    const Victims earlier = std::exchange(killed, search.find());
    killed.add_remains_of(earlier);
    killed.kill();
    if (!killed.processes().empty() && std::exchange(logged, killed.processes()) != killed.processes())
      log.warning("this node has lost the lock of {}; killed its users: {}", claim.root, fmt::join(logged, ", "));
    TRY(const bool covered, cover_one(claim, cover, mounts_of(claim)));
    clean = killed.empty() && !covered ? clean + 1 : 0;
    if (!killed.empty()) std::this_thread::sleep_for(std::chrono::milliseconds(20));
  }
  return {};
}

Result<> restore_access(const Subtree& claim, const Evictions::Pods& evicted) {
  const auto stays = [&evicted](const ClaimMount& one) { return !is_of_pods(one.mount.directory, evicted); };
  for (bool covered = true; covered;) {
    std::vector<ClaimMount> mounts = mounts_of(claim);
    std::erase_if(mounts, stays);
    TRY(covered, cover_one(claim, Cover::moved, mounts));
  }
  for (const ClaimMount& one : mounts_of(claim))
    if (stays(one)) TRY_VOID(uncover(one.mount.directory));
  return {};
}

void restart_containers(const Subtree& subtree) {
  containers_using(subtree).kill();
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
  const std::optional<MountEntry> top = top_mount_on(directory);
  for (const MountEntry& host : read_mount_table())
    if (top && host.id == top->parent)
      restart_containers(
          {host.device, host.root / std::filesystem::path(directory).lexically_relative(host.directory)});
  return true;
}

Result<> uncover(const std::string& directory) {
  for (auto top = top_mount_on(directory); top && cover_of(*top) != Cover::none; top = top_mount_on(directory)) {
    // The descriptor keeps the cover's device number from being reused.
    const FileDescriptor pinned(open(directory.c_str(), O_PATH | O_CLOEXEC));
    UserSearch search({top->device, ""}, UserSearch::Scope::containers);
    if (!pinned || umount2(directory.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) != 0)
      return fail_errno("removing the cover of {}", directory);
    search.find().kill();
  }
  return {};
}

}  // namespace corral::csi
