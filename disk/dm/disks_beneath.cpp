#include "disk/dm/disks_beneath.h"

#include <algorithm>
#include <tuple>

#include <fmt/format.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/first_line.h"
#include "base/parse_number.h"
#include "disk/device_identity.h"
#include "disk/multipath/kernel_paths.h"

namespace corral {

namespace {
namespace files = std::filesystem;

files::path folder_of(dev_t device, const files::path& sys) {
  std::error_code ignored;
  return files::canonical(sys / fmt::format("dev/block/{}:{}", major(device), minor(device)), ignored);
}

bool has(const files::path& folder, const char* name) {
  std::error_code ignored;
  return files::exists(folder / name, ignored);
}

bool is_multipath(const files::path& folder) {
  return first_line(folder / "dm" / "uuid").starts_with("mpath-");
}

/// Fails with ENODEV if one has disappeared. Skipping it would forget a disk that nodes may write to.
Result<std::vector<files::path>> slaves_of(const files::path& folder) {
  std::vector<files::path> slaves;
  std::error_code error;
  for (files::directory_iterator at(folder / "slaves", error), end; !error && at != end; at.increment(error)) {
    std::error_code gone;
    slaves.push_back(files::canonical(at->path(), gone));
    if (gone)
      return fail(ENODEV, "{}, which underlies {}, is gone", at->path().filename().string(),
                  folder.filename().string());
  }
  if (error && error != std::errc::no_such_file_or_directory)
    return fail(error.value(), "{}/slaves: {}", folder.string(), error.message());
  std::ranges::sort(slaves);
  return slaves;
}

/// Parses the sysfs file "dev", such as "253:1".
Result<dev_t> number_of(const files::path& folder) {
  const std::string text = first_line(folder / "dev");
  const std::size_t colon = text.find(':');
  const auto high = parse_number(text.substr(0, colon));
  const auto low = colon == std::string::npos ? std::nullopt : parse_number(text.substr(colon + 1));
  if (!high || !low) return fail(ENODEV, "{} has no device number in sysfs", folder.filename().string());
  return makedev(static_cast<unsigned>(*high), static_cast<unsigned>(*low));
}

class Walk {
 public:
  explicit Walk(const MapTypes& types) : types_(types) {}

  Result<> visit(const files::path& folder) {
    if (has(folder, "partition")) return visit(folder.parent_path());
    if (has(folder, "dm") && !is_multipath(folder)) return visit_map(folder);
    return add(folder);
  }
  std::vector<DiskBeneath> take() {
    std::ranges::sort(disks_, {}, [](const DiskBeneath& disk) { return std::tie(disk.identity, disk.name); });
    return std::move(disks_);
  }

 private:
  Result<> visit_map(const files::path& folder) {
    const std::string name = first_line(folder / "dm" / "name");
    TRY(const dev_t number, number_of(folder));
    TRY(const std::vector<std::string> types, types_(number));
    for (const std::string& type : types)
      if (type != "linear" && type != "striped")
        return fail(EOPNOTSUPP, "{} is mapped by \"{}\", but reservations work only with \"linear\" and \"striped\"",
                    name, type);
    TRY(const std::vector<files::path> slaves, slaves_of(folder));
    if (slaves.empty()) return fail(EOPNOTSUPP, "{} has no underlying disk", name);
    for (const files::path& slave : slaves)
      TRY_VOID(visit(slave));
    return {};
  }

  Result<> add(const files::path& folder) {
    DiskBeneath disk{.identity = disk_identity(folder), .name = folder.filename(), .paths = {}};
    if (is_multipath(folder)) {
      // Unlike a disk, a path may be gone, and so may all of them.
      for (const FoundPath& path : find_paths_of(folder))
        disk.paths.push_back(path.name);
    } else {
      TRY(const std::vector<files::path> slaves, slaves_of(folder));
      if (!slaves.empty()) return fail(EOPNOTSUPP, "{} is stacked on other disks, but not by device-mapper", disk.name);
      disk.paths.push_back(disk.name);
    }
    if (std::ranges::find(disks_, disk.name, &DiskBeneath::name) == disks_.end()) disks_.push_back(std::move(disk));
    return {};
  }

  const MapTypes& types_;
  std::vector<DiskBeneath> disks_;
};
}  // namespace

Result<std::vector<DiskBeneath>> disks_beneath(dev_t device, const files::path& sys, const MapTypes& types) {
  const files::path folder = folder_of(device, sys);
  if (folder.empty()) return fail(ENODEV, "sysfs has no device {}:{}", major(device), minor(device));
  Walk walk(types);
  TRY_VOID(walk.visit(folder));
  return walk.take();
}

bool is_part_of_disks(dev_t device, const files::path& sys) {
  const files::path folder = folder_of(device, sys);
  return has(folder, "partition") || (has(folder, "dm") && !is_multipath(folder));
}

}  // namespace corral
