#include "disk/dm/volume_mapping.h"

#include <algorithm>
#include <cstring>
#include <filesystem>
#include <string_view>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/aligned_buffer.h"
#include "base/first_line.h"
#include "base/fnv.h"
#include "base/helper_threads.h"

namespace corral {

namespace {
constexpr std::size_t kLabelSectorBytes = 512;

/// Blocks. `number` is as "8:16".
Result<std::string> read_physical_volume_uuid(const std::string& number) {
  std::error_code error;
  std::string name = std::filesystem::canonical("/sys/dev/block/" + number, error).filename();
  std::ranges::replace(name, '!', '/');
  const FileDescriptor device(open(("/dev/" + name).c_str(), O_RDONLY | O_DIRECT | O_CLOEXEC));
  if (!device) return fail(errno, "cannot open /dev/{}: {}", name, std::strerror(errno));
  AlignedBuffer sectors(4096);
  if (pread(device.get(), sectors.data(), sectors.size(), 0) < 0)
    return fail_device(EIO, "cannot read the LVM label of /dev/{}: {}", name, std::strerror(errno));
  return physical_volume_uuid(sectors.span());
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
    const auto uuid = std::make_shared<Result<std::string>>();
    co_await helper.run([uuid, number] { *uuid = read_physical_volume_uuid(number); });
    CO_TRY(mapping.physical_volumes[number], std::move(*uuid));
  }
  co_return mapping;
}

std::uint64_t VolumeMapping::digest(std::uint64_t bytes) const {
  const auto name_of = [this](const std::string& number) { return physical_volumes.at(number); };
  return std::max<std::uint64_t>(fnv1a(describe_mapping(table, bytes / kLabelSectorBytes, name_of)), 1);
}

}  // namespace corral
