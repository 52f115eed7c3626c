#include "tools/corral/mounts.h"

#include <algorithm>
#include <filesystem>

#include "base/disk/device_users.h"
#include "base/disk/open_device.h"
#include "base/mount_table.h"
#include "tools/control/control_client.h"
#include "tools/control/control_socket.h"

namespace corral {

namespace {
constexpr std::chrono::milliseconds kAnswerLimit{3000};

}  // namespace

Result<nlohmann::json> CorralMount::ask(const nlohmann::json& request) const {
  return ask_mount(control_socket_path(device_major, device_minor), request, kAnswerLimit);
}

nlohmann::json CorralMount::absence(const Error& refusal) const {
  if (refusal.code() == ETIMEDOUT) return {};
  return ask({{"command", "absence"}}).value_or(nlohmann::json());
}

Result<nlohmann::json> CorralMount::command(const nlohmann::json& request) const {
  return command_mount(control_socket_path(device_major, device_minor), request, kAnswerLimit);
}

Result<std::vector<CorralMount>> corral_mounts() {
  const std::vector<MountEntry> table = read_mount_table();
  if (table.empty()) return fail(EIO, "/proc/self/mountinfo cannot be read");
  std::vector<CorralMount> mounts;
  for (const MountEntry& entry : table) {
    const bool known = std::ranges::any_of(mounts, [&](const CorralMount& other) {
      return other.device_major == entry.device_major && other.device_minor == entry.device_minor &&
             other.directory == entry.directory;
    });
    if (known || !entry.is_corral()) continue;
    mounts.push_back({.directory = entry.directory,
                      .device = behind_loop_device(entry.source),
                      .device_major = entry.device_major,
                      .device_minor = entry.device_minor});
  }
  return mounts;
}

Result<CorralMount> mount_at(const std::string& path) {
  std::error_code error;
  std::string wanted = std::filesystem::absolute(path, error).lexically_normal();
  if (wanted.size() > 1 && wanted.ends_with('/')) wanted.pop_back();
  TRY(const std::vector<CorralMount> mounts, corral_mounts());
  // The last one covers those before it.
  for (auto mount = mounts.rbegin(); mount != mounts.rend(); ++mount)
    if (mount->directory == wanted) return *mount;
  return fail(ENOENT, "{}: not a Corral mount", path);
}

Result<CorralMount> mount_at_or_only(const std::string& path, std::string_view advice) {
  if (!path.empty()) return mount_at(path);
  TRY(const std::vector<CorralMount> mounts, corral_mounts());
  if (mounts.size() == 1) return mounts.front();
  return fail(EINVAL, "this host has {} Corral mounts: {}", mounts.empty() ? "no" : fmt::format("{}", mounts.size()),
              advice);
}

Result<nlohmann::json> command_mount_at(const std::string& path, const nlohmann::json& request) {
  TRY(const CorralMount mount, mount_at(path));
  return mount.command(request);
}

bool names_mount_point(const std::string& target) {
  if (mount_at(target)) return true;
  // Not of Corral, or its process is gone with its mount: then looking at it cannot hang.
  std::error_code error;
  return names_path(target) && std::filesystem::is_directory(target, error);
}

}  // namespace corral
