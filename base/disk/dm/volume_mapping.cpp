#include "base/disk/dm/volume_mapping.h"

#include <algorithm>
#include <cstring>
#include <filesystem>
#include <string_view>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/async/helper_threads.h"
#include "base/first_line.h"
#include "base/fnv.h"
#include "base/memory/aligned_buffer.h"

namespace corral {

namespace {
constexpr std::size_t kLabelSectorBytes = 512;

struct PhysicalVolume {
  std::string uuid;
  Result<std::string> metadata;
};

/// Reads past the page cache, because other hosts write the metadata.
Result<std::string> read_directly(int device, const std::string& name, std::uint64_t offset, std::size_t length) {
  constexpr std::uint64_t kAlignment = 4096;
  const std::uint64_t before = offset % kAlignment;
  AlignedBuffer sectors((before + length + kAlignment) / kAlignment * kAlignment);
  if (pread(device, sectors.data(), sectors.size(), static_cast<off_t>(offset - before)) < 0)
    return fail_device(EIO, "cannot read the LVM label of /dev/{}: {}", name, std::strerror(errno));
  return std::string(reinterpret_cast<const char*>(sectors.data()) + before, length);
}

/// Blocks. `number` is as "8:16".
Result<PhysicalVolume> read_physical_volume(const std::string& number) {
  std::error_code error;
  std::string name = std::filesystem::canonical("/sys/dev/block/" + number, error).filename();
  std::ranges::replace(name, '!', '/');
  const FileDescriptor device(open(("/dev/" + name).c_str(), O_RDONLY | O_DIRECT | O_CLOEXEC));
  if (!device) return fail(errno, "cannot open /dev/{}: {}", name, std::strerror(errno));
  const auto read = [&](std::uint64_t offset, std::size_t length) {
    return read_directly(device.get(), name, offset, length);
  };
  TRY(const std::string first, read(0, 4 * kLabelSectorBytes));
  return PhysicalVolume{physical_volume_uuid(std::as_bytes(std::span(first))), read_lvm_metadata(read)};
}
}  // namespace

/// The label is in one of the first four sectors. pvcreate of LVM 2.03 writes "LABELONE" at byte 0, the type at byte
/// 24, and the 32 characters of the UUID after it.
std::string physical_volume_uuid(std::span<const std::byte> first_sectors) {
  const std::string_view text(reinterpret_cast<const char*>(first_sectors.data()), first_sectors.size());
  for (std::size_t at = 0; at < 4 * kLabelSectorBytes && at + kLabelSectorBytes <= text.size(); at += kLabelSectorBytes)
    if (text.substr(at, 8) == "LABELONE" && text.substr(at + 24, 8) == "LVM2 001")
      return std::string(text.substr(at + 32, 32));
  return {};
}

Task<Result<std::optional<VolumeMapping>>> VolumeMapping::of(EventLoop& loop, std::string device) {
  struct stat status{};
  if (stat(device.c_str(), &status) != 0 || !S_ISBLK(status.st_mode)) co_return std::nullopt;
  const std::string directory = fmt::format("/sys/dev/block/{}:{}/dm", major(status.st_rdev), minor(status.st_rdev));
  if (access(directory.c_str(), F_OK) != 0 || first_line(directory + "/uuid").starts_with("mpath-"))
    co_return std::nullopt;
  VolumeMapping mapping{.table = {}, .reader = std::make_shared<MapTableReader>(status.st_rdev)};
  CO_TRY(mapping.table, mapping.reader->read());
  HelperThreads helper(loop, 1);
  for (const std::string& number : devices_of(mapping.table)) {
    const auto found = std::make_shared<Result<PhysicalVolume>>();
    co_await helper.run([found, number] { *found = read_physical_volume(number); });
    CO_TRY(const PhysicalVolume disk, std::move(*found));
    mapping.physical_volumes[number] = disk.uuid;
    mapping.lvm_unreadable |= !disk.metadata;
    std::optional<LvmLayout> layout = find_lvm_layout(disk.metadata.value_or(""), first_line(directory + "/uuid"));
    if (layout && (!mapping.lvm || layout->sequence > mapping.lvm->sequence)) mapping.lvm = std::move(layout);
  }
  co_return mapping;
}

std::optional<bool> VolumeMapping::agrees_with_lvm(std::uint64_t bytes) const {
  const auto is_plain = [](const MapTarget& target) { return target.type == "linear" || target.type == "striped"; };
  if (!lvm || !std::ranges::all_of(table, is_plain)) return std::nullopt;
  const std::uint64_t sectors = bytes / kLabelSectorBytes;
  return describe_mapping(table, sectors, [this](const std::string& number) { return physical_volumes.at(number); }) ==
         describe_mapping(lvm->table, sectors, [](const std::string& uuid) { return uuid; });
}

std::uint64_t VolumeMapping::digest(std::uint64_t bytes) const {
  const auto name_of = [this](const std::string& number) { return physical_volumes.at(number); };
  return std::max<std::uint64_t>(fnv1a(describe_mapping(table, bytes / kLabelSectorBytes, name_of)), 1);
}

}  // namespace corral
