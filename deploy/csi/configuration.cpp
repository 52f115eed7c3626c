#include "deploy/csi/configuration.h"

#include <algorithm>
#include <array>
#include <ranges>

#include <fcntl.h>
#include <fmt/ranges.h>
#include <nlohmann/json.hpp>

#include "deploy/csi/files.h"
#include "deploy/csi/status.h"

namespace corral::csi {

namespace {

Result<> check_mount_options(const std::string& options) {
  constexpr std::array<std::pair<const char*, const char*>, 5> kForbidden{{
      {"localflocks,", "the drivers on different nodes exclude each other with file locks"},
      {"lockproto=", "all nodes must mount the volume as a cluster"},
      {"node=", "each node mounts under its name in Kubernetes"},
      {"data=writeback,", "after a crash, a file could show another claim's old data"},
      {"ro,", "the driver writes to the volume"},
  }};
  for (const auto& [pattern, reason] : kForbidden) {
    const std::string_view option = pattern;
    if (("," + options + ",").contains(fmt::format(",{}", option)))
      return fail(EINVAL, "the mount option {} is not allowed: {}", option.substr(0, option.size() - 1), reason);
  }
  return {};
}

using Field = std::pair<std::string_view, std::string VolumeSettings::*>;
constexpr std::array<Field, 5> kFields{{{"device", &VolumeSettings::device},
                                        {"options", &VolumeSettings::options},
                                        {"formatOn", &VolumeSettings::format_on},
                                        {"failureTimeout", &VolumeSettings::failure_timeout},
                                        {"chap", &VolumeSettings::chap}}};

Result<VolumeSettings> parse_volume(const std::string& name, const nlohmann::json& fields) {
  if (!is_plain_name(name, kMostVolumeNameBytes))
    return fail(EINVAL, "the name must be up to {} lower-case letters, digits and hyphens", kMostVolumeNameBytes);
  if (!fields.is_object()) return fail(EINVAL, "expected an object with the field \"device\"");
  VolumeSettings volume{name, {}, {}, {}};
  for (const auto& [key, value] : fields.items()) {
    const auto field = std::ranges::find(kFields, key, &Field::first);
    if (field == kFields.end())
      return fail(EINVAL, "unknown field \"{}\"; there are {}", key, fmt::join(std::views::keys(kFields), ", "));
    if (!value.is_string()) return fail(EINVAL, "\"{}\" must be a string", key);
    volume.*field->second = value.get<std::string>();
  }
  if (!volume.device.starts_with('/') && !volume.device.starts_with("iscsi://"))
    return fail(EINVAL, "\"device\" must be an absolute path, such as /dev/disk/by-id/..., or an iscsi:// URL");
  if (!volume.chap.empty() && (!volume.device.starts_with("iscsi://") || volume.device.contains('@')))
    return fail(EINVAL, "\"chap\" needs an iscsi:// URL without a user");
  TRY_VOID(check_mount_options(volume.options));
  return volume;
}

Result<std::vector<VolumeSettings>> parse_volumes(const std::string& text) {
  nlohmann::json all;
  try {
    all = nlohmann::json::parse(text);
  } catch (const nlohmann::json::exception& error) {
    return fail(EINVAL, "{}", error.what());
  }
  if (!all.is_object()) return fail(EINVAL, "expected an object with a field for each volume");
  std::vector<VolumeSettings> volumes;
  for (const auto& [name, fields] : all.items()) {
    Result<VolumeSettings> volume = parse_volume(name, fields);
    if (!volume) return std::unexpected(volume.error().within("volume " + name));
    // Two names could let two nodes format one disk.
    if (std::ranges::find(volumes, volume->device, &VolumeSettings::device) != volumes.end())
      return fail(EINVAL, "two volumes have the device {}", volume->device);
    volumes.push_back(*std::move(volume));
  }
  return volumes;
}

}  // namespace

bool is_plain_name(std::string_view name, std::size_t most) {
  return !name.empty() && name.size() <= most && name[0] != '-' &&
         name.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-") == std::string_view::npos;
}

Result<std::vector<VolumeSettings>> read_volumes(const std::string& path) {
  const FileDescriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file) return fail_errno("{}", path);
  TRY(const std::string text, read_all(file));
  Result<std::vector<VolumeSettings>> volumes = parse_volumes(text);
  if (!volumes) return std::unexpected(volumes.error().within(path));
  return volumes;
}

}  // namespace corral::csi
