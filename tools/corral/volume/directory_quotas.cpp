#include "tools/corral/volume/directory_quotas.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/file_descriptor.h"
#include "base/quoted.h"
#include "fs/core/projects.h"
#include "fs/core/space/quota_table.h"
#include "tools/corral/byte_size.h"
#include "tools/corral/mounts.h"

namespace corral {

using nlohmann::json;

namespace {

/// The kernel resolves the path, so symlinks and bind mounts work. The descriptor keeps the inode from being reused.
Result<json> command_mounted_directory(const CorralMount& mount, const std::string& path, json request) {
  const std::filesystem::path full = std::filesystem::path(mount.directory) / path;
  const FileDescriptor directory(::open(full.c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC));
  struct stat status{};
  if (!directory || ::fstat(directory.get(), &status) != 0) return fail(errno);
  if (status.st_dev != makedev(mount.device_major, mount.device_minor))
    return fail(EXDEV, "not on the volume that is mounted on {}", escaped(mount.directory));
  request["inode"] = status.st_ino;
  return mount.command(request);
}

std::string directory_size_text(const json& fields, const char* name, std::uint32_t block_size) {
  const auto blocks = static_cast<std::uint64_t>(std::max<std::int64_t>(fields.value(name, std::int64_t{0}), 0));
  return describe_bytes(blocks * block_size);
}

std::string block_limit_text(const json& fields, std::uint32_t block_size) {
  return fields.value("limit_blocks", std::uint64_t{0}) == 0 ? "-"
                                                             : directory_size_text(fields, "limit_blocks", block_size);
}

std::string inode_limit_text(const json& fields) {
  const auto limit = fields.value("limit_inodes", std::uint64_t{0});
  return limit == 0 ? "-" : std::to_string(limit);
}

Task<Result<>> repair_projects(Filesystem& filesystem, const ProjectCheck& check, std::stop_token stop) {
  for (const MisplacedInode& inode : check.misplaced) {
    if (stop.stop_requested()) co_return fail(ECANCELED, "the repair was interrupted");
    CO_TRY_VOID(co_await filesystem.projects().reassign(
        {.address = inode.address, .formal_number = inode.formal_number}, inode.project));
  }
  CO_TRY(const GlockHolder changing, co_await filesystem.volume().change());
  for (const CheckedProject& project : check.projects) {
    if (project.is_correct()) continue;
    CO_TRY_VOID(co_await filesystem.allocator().quota().update_projects(
        {project.id}, [&project](Transaction&, std::uint32_t, ondisk::ProjectRecord& record) {
          record.blocks = static_cast<std::uint64_t>(project.used.blocks);
          record.inodes = static_cast<std::uint64_t>(project.used.inodes);
          record.flags = record.flags & ~ondisk::kProjectIncomplete;
          if (!project.has_top) record.release();
        }));
  }
  co_return Result<>{};
}

}  // namespace

Result<json> command_directory(const std::string& target, const std::string& path, json request) {
  Result<json> reply;
  if (names_mount_point(target)) {
    TRY(const CorralMount mount, mount_at(target));
    reply = command_mounted_directory(mount, path, std::move(request));
  } else {
    request["path"] = path;
    reply = command_volume(target, request);
  }
  if (!reply) return fail(reply.error().code(), "directory {}: {}", escaped(path), reply.error().describe());
  return reply;
}

std::string directory_table(const json& report) {
  const json directories = report.value("directories", json::array());
  if (directories.empty()) return "";
  const auto block_size = report.value("block_size", 0U);
  constexpr std::string_view kRow = "{:>10} {:>12} {:>12} {:>12} {:>12}  {}{}\n";
  std::string text = "\n" + fmt::format(kRow, "project", "used", "limit", "inodes", "inode limit", "directory", "");
  for (const json& one : directories)
    text += fmt::format(kRow, one.value("id", 0U), directory_size_text(one, "used_blocks", block_size),
                        block_limit_text(one, block_size),
                        std::max<std::int64_t>(one.value("used_inodes", std::int64_t{0}), 0), inode_limit_text(one),
                        escaped(one.value("path", "")),
                        one.value("complete", true) ? "" : " (not fully counted: repeat corral quota set)");
  return text;
}

std::string describe_directory_limits(const std::string& path, const json& reply) {
  const auto block_size = reply.value("block_size", 0U);
  return fmt::format("directory {}: limit {}, inode limit {}; space used {}, inodes used {}", escaped(path),
                     block_limit_text(reply, block_size), inode_limit_text(reply),
                     directory_size_text(reply, "used_blocks", block_size),
                     reply.value("used_inodes", std::int64_t{0}));
}

json directory_differences(const ProjectCheck& check) {
  json list = json::array();
  for (const CheckedProject& project : check.projects) {
    if (project.is_correct()) continue;
    list.push_back({{"id", project.id},
                    {"path", project.path},
                    {"removed", !project.has_top},
                    {"complete", project.complete},
                    {"recorded_blocks", project.recorded.blocks},
                    {"used_blocks", project.used.blocks},
                    {"recorded_inodes", project.recorded.inodes},
                    {"used_inodes", project.used.inodes},
                    {"misplaced_inodes", project.misplaced}});
  }
  return list;
}

std::string describe_directory_differences(const ProjectCheck& check, bool repaired) {
  std::string text;
  for (const CheckedProject& project : check.projects) {
    if (project.is_correct()) continue;
    if (project.has_top)
      text += fmt::format(
          "directory {}: {} blocks and {} inodes are recorded, {} and {} are used, {} inodes are in the wrong "
          "project{}",
          escaped(project.path), project.recorded.blocks, project.recorded.inodes, project.used.blocks,
          project.used.inodes, project.misplaced, project.complete ? "" : ", and counting was interrupted");
    else
      text += fmt::format("project {}: its directory no longer exists", project.id);
    text += repaired ? "; repaired\n" : "\n";
  }
  return text;
}

Result<> repair_directories(SoleVolume& volume, const ProjectCheck& check) {
  if (std::ranges::all_of(check.projects, &CheckedProject::is_correct)) return {};
  return volume.mounted({}, JournalId(0),
                        [&](Filesystem& filesystem) { return repair_projects(filesystem, check, volume.stop()); });
}

}  // namespace corral
