#include "deploy/csi/evictions.h"

#include <algorithm>
#include <chrono>
#include <filesystem>

#include <fcntl.h>
#include <sys/stat.h>

#include "deploy/csi/claims.h"
#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "deploy/csi/tree_cursor.h"

namespace corral::csi {

namespace {

constexpr const char* kEnabledFile = "enabled";
constexpr std::size_t kMostUidBytes = 64;
/// A node that has rebooted has no directory for the pod until the API server names it again.
constexpr std::chrono::days kEvictionLastsAtLeast(1);

std::string evictions_of(const std::string& node) {
  return "kubernetes/evictions/" + file_name_for(node);
}

Result<> create_empty(const FileDescriptor& directory, const std::string& name) {
  TRY_VOID(open_below(directory, name, O_RDONLY | O_CREAT, 0600));
  return {};
}

}  // namespace

bool is_of_pods(const std::string& path, const Evictions::Pods& pods) {
  return std::ranges::any_of(std::filesystem::path(path), [&pods](const auto& part) { return pods.contains(part); });
}

Result<Evictions> Evictions::open(const SharedVolume& volume) {
  Evictions evictions(volume);
  TRY(evictions.root_, volume.open_if_mounted());
  return evictions;
}

Result<FileDescriptor> Evictions::make_directory_of(const std::string& node) const {
  TRY(const FileDescriptor top, make_directory(root_, "kubernetes"));
  TRY(const FileDescriptor all, make_directory(top, "evictions"));
  return make_directory(all, file_name_for(node));
}

Result<> Evictions::check_evictable(const std::string& node) const {
  const std::string& name = volume_->settings().name;
  TRY(const bool is_out, volume_->is_out_of_cluster(node));
  if (!is_out) return refuse(Status::failed_precondition, "volume {} has not fenced node {}", name, node);
  const Result<FileDescriptor> enabled = open_below(root_, evictions_of(node) + "/" + kEnabledFile, O_PATH);
  if (enabled) return {};
  if (!is_gone(enabled.error())) return std::unexpected(enabled.error());
  return refuse(Status::failed_precondition, "node {} has not used volume {} with --evictable", node, name);
}

Result<> Evictions::evict(const std::string& node, const Pods& pods) const {
  for (const std::string& pod : pods)
    if (!is_plain_name(pod, kMostUidBytes) || pod == kEnabledFile)
      return refuse(Status::invalid_argument, "{} is not the UID of a pod", pod);
  TRY_VOID(check_evictable(node));
  TRY(const FileDescriptor directory, open_directory(root_, evictions_of(node)));
  for (const std::string& pod : pods)
    TRY_VOID(create_empty(directory, pod));
  TRY_VOID(sync_file(directory));
  return check_evictable(node);
}

Result<Evictions::Pods> Evictions::pods_of(const std::string& node) const {
  TRY(Pods pods, names_in(root_, evictions_of(node)));
  pods.erase(kEnabledFile);
  return pods;
}

Result<> Evictions::set_enabled(bool is_enabled) const {
  TRY(const FileDescriptor directory, make_directory_of(volume_->node()));
  if (is_enabled) TRY_VOID(create_empty(directory, kEnabledFile));
  if (!is_enabled && unlinkat(directory.get(), kEnabledFile, 0) != 0 && errno != ENOENT)
    return fail_errno("removing {}/{}", evictions_of(volume_->node()), kEnabledFile);
  return sync_file(directory);
}

Result<> Evictions::collect_garbage(const std::string& pods_directory) const {
  TRY(const Pods pods, pods_of(volume_->node()));
  if (pods.empty()) return {};
  TRY(const FileDescriptor directory, open_directory(root_, evictions_of(volume_->node())));
  const auto old = std::chrono::system_clock::to_time_t(std::chrono::system_clock::now() - kEvictionLastsAtLeast);
  for (const std::string& pod : pods) {
    struct stat record{};
    if (fstatat(directory.get(), pod.c_str(), &record, AT_SYMLINK_NOFOLLOW) != 0 || record.st_mtime > old) continue;
    if (access(fmt::format("{}/{}", pods_directory, pod).c_str(), F_OK) == 0 || errno != ENOENT) continue;
    if (unlinkat(directory.get(), pod.c_str(), 0) != 0) return fail_errno("removing the eviction of pod {}", pod);
  }
  return {};
}

}  // namespace corral::csi
